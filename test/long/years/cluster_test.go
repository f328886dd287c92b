//go:build integration && long

package years

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

var binDir = repo.Path("bin")

const (
	serverCount    = 3
	workerDiskSize = "1G" // less than the images of all years

	bootTimeout        = e2e.Timeout
	failingBootTimeout = 30 * time.Second
)

// settings shorten the retention of what ages by running time or by count.
const settings = lab.SlowElections + `
historyAge: 1h
deletedLogs: {maxAge: 30s}
snapshots: {keep: 2}
`

// workerSettings replace the lab's, which turn image garbage collection off.
const workerSettings = settings + "imageGC: {highPercent: 50, lowPercent: 40, minAge: 5s}\n"

// cluster is the cluster with its surroundings, and what its administrator knows.
type cluster struct {
	calendar
	t        *testing.T
	programs string // shiftable copies of those under test
	internet *internet
	nodes    []*lab.Host // the servers, then the worker
	spare    *lab.Host   // joins and leaves after each step
	sdk      *sdk.Client

	kubeconfig       string // the file with the user's credential
	credentialExpiry days
	caExpiry         days   // of the cluster's CA and the local CA for HTTPS
	localCA          string // as the intranet's clients have it
	longLivedToken   string
	imageVersion     int
	diary            []string // the lines that the volume must contain
}

// newCluster creates the hosts, without starting an agent.
func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, calendar: calendar{began: time.Now()}, kubeconfig: filepath.Join(t.TempDir(), "kubeconfig")}
	must.Succeed(t, os.RemoveAll(harness.LogDir(t, "years")))
	c.programs = lab.ShiftablePrograms(t, harness.Programs(t), deploy.Programs()...)
	network := lab.NewSwitch(t)
	c.internet = startInternet(t, lab.NewHost(t, lab.Options{Name: "internet", Switch: network, Programs: c.programs}))
	newNode := func(name, dataDir string) *lab.Host {
		h := lab.NewHost(t, lab.Options{Name: name, DataDir: dataDir, Switch: network, Programs: c.programs, Settings: settings, Restart: true})
		h.Options.Flags = []string{"--advertise", h.Addr.String(), "--certs-dir", c.internet.certsDir}
		return h
	}
	for i := range serverCount {
		c.nodes = append(c.nodes, newNode(fmt.Sprint("server", i+1), ""))
	}
	worker := newNode("worker", filepath.Join(lab.NewDiskOfSize(t, workerDiskSize).Dir, "data"))
	worker.Options.Flags = append(worker.Options.Flags, "--config", c.writeFile(workerSettings))
	c.nodes = append(c.nodes, worker)
	c.spare = newNode("spare", "")
	c.setDate(0)
	return c
}

func (c *cluster) servers() []*lab.Host { return c.nodes[:serverCount] }
func (c *cluster) worker() *lab.Host    { return c.nodes[serverCount] }

func (c *cluster) leader() *lab.Host {
	name := c.awaitNodes().Leader
	return c.nodes[slices.IndexFunc(c.nodes, func(h *lab.Host) bool { return h.Name == name })]
}

// install creates the cluster from a release of the programs in a directory.
func (c *cluster) install(programs string) {
	c.logf("install the nodes")
	first := c.nodes[0]
	first.Install(lab.NewReleaseOf(c.t, programs, "1.0.0", lab.NoDefect))
	for _, h := range c.nodes[1:] {
		h.InstallLike(first)
	}
	first.Up()
	for _, h := range c.servers()[1:] {
		must.Succeed(c.t, c.join(h, "server"))
	}
	must.Succeed(c.t, c.join(c.worker(), "node"))
	c.awaitNodes()
	c.sdk = e2e.DialSDK(c.t, first)
	c.caExpiry = c.today + caLifetime
}

func (c *cluster) join(h *lab.Host, role string) error {
	token, err := c.try("token", "create", "--role", role)
	if err != nil {
		return err
	}
	return up(h, "--join", token)
}

func (c *cluster) upgrade(version string) {
	c.logf("upgrade to %s", version)
	release := lab.NewReleaseOf(c.t, c.programs, version, lab.NoDefect)
	c.troupe("upgrade", release, "--snapshot-dir", c.t.TempDir(), "--timeout=2m", "--min-ready=2s")
	c.awaitNodes()
}

func powerOff(hosts []*lab.Host) {
	for _, h := range hosts {
		h.Reboot()
	}
}

// boot starts agents concurrently, because each waits for a quorum. It returns each host's result.
func (c *cluster) boot(hosts []*lab.Host, timeout time.Duration) []error {
	results := make([]error, len(hosts))
	var booting sync.WaitGroup
	for i, h := range hosts {
		booting.Go(func() {
			if results[i] = up(h, "--wait", timeout.String()); results[i] != nil {
				c.logf("%v", results[i])
			}
		})
	}
	booting.Wait()
	return results
}

// awaitNodes waits until all nodes are Ready, and reachable with certificates that are valid today. A node's
// status alone can be from before a jump.
func (c *cluster) awaitNodes() (members lab.Members) {
	c.eventually("all nodes work", func() error {
		for _, h := range c.nodes {
			if err := c.checkNodeCertificate(h); err != nil {
				return err
			}
		}
		for _, h := range c.nodes {
			if _, err := c.try("actors", "--node", h.Name); err != nil {
				return err
			}
		}
		members = lab.MembersOf(c.t, c.nodes[0])
		return members.Healthy(serverCount)
	})
	return members
}

// checkNodeCertificate returns an error unless the node has stored a certificate that is valid now.
func (c *cluster) checkNodeCertificate(h *lab.Host) error {
	chain, err := cert.CertsFromFile(filepath.Join(h.Data, "pki", "machine.crt"))
	if err != nil {
		return err
	}
	if now := c.internet.clock.Now(); now.Before(chain[0].NotBefore) || now.After(chain[0].NotAfter) {
		return fmt.Errorf("the certificate of %s is valid from %s to %s", h.Name, chain[0].NotBefore, chain[0].NotAfter)
	}
	return nil
}
