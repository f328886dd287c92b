package lab

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// ClusterName is the name of every lab cluster.
const ClusterName = "lab"

// Cluster is a set of hosts that form one Troupe cluster.
type Cluster struct {
	t          TB
	Net        *Switch
	Consul     *Consul     // nil: nodes find each other without one
	Containerd *Containerd // shared by the hosts; nil: each runs its own
	Hosts      []*Host     // m1, m2, …
	Settings   string      // [Options.Settings] of the hosts that are created from now on
	flags      []string
	views      string // where hosts store their views of the standard directories; empty: they have none
}

// StartCluster starts the server nodes and then the worker nodes, passing flags to every agent.
func StartCluster(t TB, servers, workers int, flags ...string) *Cluster {
	t.Helper()
	c := NewCluster(t, flags...)
	c.Start(servers, workers)
	return c
}

// Start creates and starts the server and worker nodes of an empty cluster.
func (c *Cluster) Start(servers, workers int) {
	c.t.Helper()
	Form(c.t, servers, workers, func(i int) *Host {
		h := c.Host(fmt.Sprintf("m%d", i+1))
		c.Hosts = append(c.Hosts, h)
		return h
	})
	if servers > 1 {
		Eventually(c.t, waitTimeout, "all servers vote", func() error { return c.Voters(c.Hosts[0], servers) })
	}
}

// Form starts the server nodes and then the worker nodes of a new cluster, one after another. host returns the
// host with the index i, whose agent has not started yet. The first host founds the cluster, and the others join it.
func Form(t TB, servers, workers int, host func(i int) *Host) {
	t.Helper()
	founder := host(0)
	founder.Up()
	for i := 1; i < servers+workers; i++ {
		h, role := host(i), "server"
		if i >= servers {
			role = "node"
		}
		h.Options.Flags = append(h.Options.Flags, "--join", founder.JoinToken(role))
		h.Up()
		if i < servers { // "up --join" waits until the server is a voter
			if m := MembersOf(t, h); m.votes() != i+1 {
				t.Fatalf("%s is up, and not all servers vote: %+v", h.Name, m)
			}
		}
	}
}

// JoinToken creates a token with which a node joins h's cluster as a "server", "witness" or "node".
func (h *Host) JoinToken(role string) string {
	h.t.Helper()
	return strings.TrimSpace(h.Troupe("token", "create", "--role", role))
}

// NewCluster starts a switch, Consul and containerd, but no hosts. Every agent will get flags.
func NewCluster(t TB, flags ...string) *Cluster {
	t.Helper()
	return NewClusterWithoutConsul(t, flags...).WithConsul()
}

// WithConsul starts a Consul server for the hosts that are created from now on, and returns c.
func (c *Cluster) WithConsul() *Cluster {
	c.t.Helper()
	c.Consul = c.Net.StartConsul()
	return c
}

// NewClusterWithoutConsul is [NewCluster] for nodes that join with a token alone. Its first
// host starts as a single node.
func NewClusterWithoutConsul(t TB, flags ...string) *Cluster {
	t.Helper()
	Admit(t, 2)
	return &Cluster{t: t, Net: NewSwitch(t), Containerd: StartContainerd(t), flags: flags}
}

// For returns a copy of c that reports to the subtest t.
func (c *Cluster) For(t TB) *Cluster {
	part := *c
	part.t, part.Hosts = t, nil
	for _, h := range c.Hosts {
		part.Hosts = append(part.Hosts, h.For(t))
	}
	return &part
}

// Host creates a host on the cluster's switch without starting its agent. Unless it is passed to [Cluster.Invite],
// it bootstraps a new cluster.
func (c *Cluster) Host(name string) *Host {
	c.t.Helper()
	h := NewHost(c.t, Options{Name: name, Switch: c.Net, Containerd: c.Containerd, Hostname: c.Containerd == nil, Settings: c.Settings})
	if c.views != "" {
		if err := h.separateDriverDirs(filepath.Join(c.views, name)); err != nil {
			c.t.Fatalf("driver directories of %s: %v", name, err)
		}
	}
	if c.Consul != nil {
		h.Options.Flags = []string{"--cluster", ClusterName, "--consul", c.Consul.Address}
	}
	h.Options.Flags = slices.Concat(h.Options.Flags, []string{"--advertise", h.Addr.String()}, c.flags)
	return h
}

// Invite gives h a join token created on the first host.
func (c *Cluster) Invite(h *Host, role string) {
	c.t.Helper()
	h.Options.Flags = append(h.Options.Flags, "--join", c.Hosts[0].JoinToken(role))
}

// Members is the output of "troupe members".
type Members struct {
	Cluster, Leader string
	Members         []struct {
		Node, State, Journal, Address, Lag string
		Roles                              []string
	}
}

func (m Members) votes() (n int) {
	for _, member := range m.Members {
		if member.Journal == "voter" {
			n++
		}
	}
	return n
}

// MembersOf runs "troupe members" on h. It returns the zero value if the command fails.
func MembersOf(t TB, h *Host) Members {
	t.Helper()
	out, stderr, code := h.TryTroupe("", "members", "-o", "json")
	if code != 0 {
		return Members{}
	}
	var list struct{ Items []Members }
	if err := json.Unmarshal([]byte(out), &list); err != nil || len(list.Items) != 1 {
		t.Fatalf("members of %s: %v: %s%s", h.Name, err, out, stderr)
	}
	return list.Items[0]
}

// Voters returns nil if the host at reports a leader, want voters and only Ready nodes.
func (c *Cluster) Voters(at *Host, want int) error { return MembersOf(c.t, at).Healthy(want) }

// Healthy returns nil if there are a leader, want voters and only Ready nodes.
func (m Members) Healthy(want int) error {
	for _, member := range m.Members {
		if member.State != "Ready" {
			return fmt.Errorf("%+v", member)
		}
	}
	votes := m.votes()
	if votes != want || m.Leader == "" {
		return fmt.Errorf("%d voters of %d: %+v", votes, want, m)
	}
	return nil
}

// Leader waits until the host at reports a leader, and returns the leader's host.
func (c *Cluster) Leader(at *Host) *Host {
	c.t.Helper()
	var leader *Host
	Eventually(c.t, waitTimeout, "somebody leads", func() error {
		name := MembersOf(c.t, at).Leader
		i := slices.IndexFunc(c.Hosts, func(h *Host) bool { return h.Name == name })
		if i < 0 {
			return errors.New("nobody does, or who does is no host: " + name)
		}
		leader = c.Hosts[i]
		return nil
	})
	return leader
}
