package guarantees

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

// settings tolerate a busy machine, but every timeout is still shorter than an upgrade's trial.
const settings = "failure: {silence: 8s, unreachable: 2s, election: 1s}"

// role is a value of "troupe token create --role".
type role string

const (
	serverRole  role = "server"
	witnessRole role = "witness"
	workerRole  role = "node"
)

// node is a host with an installed release, whose data directory is on a disk of its own.
type node struct {
	*lab.Host
	role      role
	disk      *lab.Disk
	api       *kubernetes.Clientset
	discarded bool
}

func (n *node) String() string { return fmt.Sprintf("%s (%s)", n.Name, n.Addr) }

// cluster is a shape's running cluster with its workloads and clients.
type cluster struct {
	*suite
	t       *testing.T
	enabled []featureName
	steps   []string

	network  *lab.Switch
	consul   *lab.Consul
	nodes    []*node // the current members, servers first
	hosts    []*node // also clones and lost hosts
	release  string
	podCIDRs map[string][]string // by node name

	clients
	volumes     map[claim]volume // before the event, or after their last failover
	backups     backups
	heartbeats  string // the directory in which at-most-once pods record that they run
	localCA     string
	floatingIPs []string // of the ingress and the LoadBalancer Service
}

func (c *cluster) has(f featureName) bool { return slices.Contains(c.enabled, f) }

func (c *cluster) hasExactly(names []featureName) bool {
	return len(names) == len(c.enabled) && len(without(names, c.enabled...)) == 0
}

func (c *cluster) build() {
	c.logf("build a cluster with %q", c.enabled)
	c.network, c.release, c.heartbeats = lab.NewSwitch(c.t).EnableIPv6(), c.good[0], c.t.TempDir()
	c.client = lab.NewHost(c.t, lab.Options{Name: "client", Switch: c.network})
	c.backups.dir = c.t.TempDir()
	c.startNodes(c.enabled)
	c.deployWorkloads()
	for _, f := range featuresNamed(c.enabled) {
		if f.deploy != nil {
			f.deploy(c)
		}
	}
	c.startClients()
	c.ordinaryApps = apps.Deploy(c.t, c.nodes[0].Host, apps.Options{
		Client: c.client, Nodes: func() []netip.Addr { return c.targets.Load().addresses }, Failover: c.has(standby),
	})
}

func featuresNamed(names []featureName) []feature {
	return slices.DeleteFunc(slices.Clone(features), func(f feature) bool { return !slices.Contains(names, f.name) })
}

// startNodes creates an empty cluster on new hosts.
func (c *cluster) startNodes(with []featureName) {
	roles, founderFlags := []role{serverRole, serverRole, serverRole}, []string{"--cluster", lab.ClusterName}
	for _, f := range featuresNamed(with) {
		founderFlags = append(founderFlags, f.founderFlags...)
		if f.roles != nil {
			roles = f.roles
		}
	}
	c.nodes = nil
	for i, role := range roles {
		n, flags := c.newHost(fmt.Sprint("m", i+1), role), founderFlags
		if i > 0 {
			flags = []string{"--join", c.nodes[0].JoinToken(string(role))}
		}
		c.nodes = append(c.nodes, n)
		must.Succeed(c.t, c.up(n, flags...).wait())
	}
	c.awaitMembers()
	c.readPodCIDRs()
	c.connect()
}

func (c *cluster) newHost(name string, role role) *node {
	n := &node{role: role, disk: lab.NewDisk(c.t)}
	n.Host = lab.NewHost(c.t, lab.Options{Name: name, Switch: c.network, Settings: settings, Restart: true, DataDir: filepath.Join(n.disk.Dir, "data")})
	n.api = n.Client()
	c.hosts = append(c.hosts, n)
	n.InstallLike(c.installed[c.release])
	for _, f := range featuresNamed(c.enabled) {
		if f.prepareHost != nil {
			n.Options.Flags = append(n.Options.Flags, f.prepareHost(c, n)...)
		}
	}
	return n
}

// connect updates what depends on the nodes' addresses outside Troupe.
func (c *cluster) connect() {
	c.pointClientsAtNodes()
	if c.has(cni) {
		c.addPodRoutes()
	}
}

// discard powers hosts off for good, and frees the space of their programs.
func (c *cluster) discard(hosts ...*node) {
	for _, n := range hosts {
		if !n.discarded {
			n.Reboot()
			n.Exec("ip", "address", "flush", "dev", "eth0")
			n.discarded, n.Options.Programs = true, c.programs
			must.Succeed(c.t, os.RemoveAll(n.Prefix()))
		}
	}
}

func (c *cluster) nodesExcept(r role) []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return n.role == r })
}

func (c *cluster) voters() []*node   { return c.nodesExcept(workerRole) }
func (c *cluster) podNodes() []*node { return c.nodesExcept(witnessRole) }

func (c *cluster) leader() (leader *node) {
	c.eventually("the cluster has a leader", func() error {
		members := lab.MembersOf(c.t, c.nodes[0].Host)
		i := slices.IndexFunc(c.nodes, func(n *node) bool { return n.Name == members.Leader })
		if i < 0 {
			return fmt.Errorf("the members are %+v", members)
		}
		leader = c.nodes[i]
		return nil
	})
	return leader
}

func (c *cluster) eventually(what string, check func() error) {
	c.t.Helper()
	lab.Eventually(c.t, e2e.Timeout, what, check)
}

// troupe runs a command on the first server, and returns its output.
func (c *cluster) troupe(args ...string) string {
	c.t.Helper()
	return strings.TrimSpace(c.nodes[0].Troupe(args...))
}

func (c *cluster) apply(manifest string) {
	c.t.Helper()
	c.nodes[0].TroupeIn(manifest, "apply", "-f", "-")
}
