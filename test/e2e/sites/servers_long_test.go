//go:build integration && long

package sites_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Raft's leader alone could tell a server about new nodes, but only if the server knows the leader's WireGuard key. The
// returning server must therefore get that key from another node. Of five servers, one leaves and four remain.
func TestAServerLearnsOfALeaderThatJoinedWhileItWasDown(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	c.Start(3, 0) // three servers (m1, m2, m3) and no workers
	first, second, absent := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	first.Troupe("wireguard", "on")
	absent.Down()
	for _, name := range []string{"m4", "m5"} {
		h := c.Host(name)
		c.Invite(h, "server")
		h.Up()
		c.Hosts = append(c.Hosts, h)
	}
	first.Troupe("leave", "--data-dir", first.Data, "--run-dir", first.Run)
	// A server that is cut off for an election cannot win it. It remains the only one that the absent server knows.
	lab.Eventually(t, e2e.Timeout, "a new server leads", func() error {
		if c.Leader(c.Hosts[3]) != second {
			return nil
		}
		second.End()
		second.Up()
		return errors.New("an old server leads")
	})
	absent.Up()
	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(absent, 4) })
}

// A node at another site gets longer failure timeouts, because internet links drop briefly. An outage far beyond
// the usual few seconds must neither move its pods nor kill its at-most-once pod.
func TestAnOutageOfASiteEvictsNothing(t *testing.T) {
	t.Parallel()
	// For such a node, both the eviction timeout and the lease default to 90 s.
	const outage = 30 * time.Second
	n := newNetwork(t, "failure: {election: 2s}")
	n.containerd = lab.StartContainerd(t)
	vps := n.host("vps", n.internet)
	// home and office are private networks behind NAT routers (sites_test.go).
	n.addSites()
	up(t, vps, "--wireguard")
	up(t, n.host("m2", n.home.Switch), "--join", vps.JoinToken("node"))
	vps.Troupe("image", "push", lab.Image(t, "troupe-test"))
	vps.Troupe("cordon", "vps")
	// fencedPod (switch_long_test.go) is the at-most-once pod: m2 kills it if its lease from the leader expires.
	vps.TroupeIn(e2e.RCManifest("web", 2, "troupe-test:1", "serve")+"---\n"+fencedPod, "apply", "-f", "-")
	running := func() map[string]e2e.Identity {
		return e2e.Identities(append(e2e.WaitReady(t, vps, "web", 2), e2e.WaitReady(t, vps, "fenced", 1)...))
	}
	before := running()
	vps.Troupe("uncordon", "vps")
	// The longer timeouts apply once the leader has recorded the new node's site.
	e2e.WaitOutput(t, vps, "troupe.sh/other-site", "get", "node", "m2", "-o", "yaml")

	n.internet.Cut(n.home.Router)
	began := time.Now()
	e2e.WaitOutput(t, vps, "from node vps is down", "why", "node", "m2")
	lab.Eventually(t, e2e.Timeout, "the outage has lasted "+outage.String(), func() error {
		if left := outage - time.Since(began); left > 0 {
			return fmt.Errorf("%s are left", left)
		}
		return nil
	})
	n.internet.Heal()
	waitPath(t, vps, "vps", "m2", "direct")
	e2e.CheckUnchanged(t, "after the outage", before, running())
}

// A witness is a server that only votes. The home router forwards ports only until the witness has joined. After
// that, the cluster must survive a new public address and the loss of one home server.
func TestTwoServersAtHomeAndAPublicWitness(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	n.containerd = lab.StartContainerd(t)
	witness := n.host("witness", n.internet)
	n.addSites()
	first, second := n.host("first", n.home.Switch), n.host("second", n.home.Switch)
	n.home.Forward("tcp", 7420, first, 7420)
	n.home.Forward("udp", 51820, first, 51820)
	up(t, first, "--advertise", n.home.Router.Addr.String(), "--wireguard")
	up(t, second, "--join", first.JoinToken("server"))
	up(t, witness, "--join", first.JoinToken("witness"))
	n.home.Router.Exec("nft", "flush chain ip router prerouting")
	n.home.Reconnect()
	waitPath(t, first, "second", "witness", "direct")

	// The servers at home reach all nodes without the mesh, but the witness does not.
	if _, stderr, code := second.TryTroupe("", "wireguard", "off"); code == 0 || !strings.Contains(stderr, "node witness cannot reach") {
		t.Errorf("wireguard off: exit code %d: %s", code, stderr)
	}
	up(t, n.host("office", n.office.Switch), "--join", second.JoinToken("node"))
	n.home.Cut(first)
	lab.Eventually(t, e2e.Timeout, "the other server leads", func() error {
		if leader := lab.MembersOf(t, second).Leader; leader != second.Name {
			return fmt.Errorf("%q leads", leader)
		}
		return nil
	})
	second.Troupe("image", "push", lab.Image(t, "troupe-test"))
	second.TroupeIn(e2e.PodManifest("remote", "troupe-test:1", []string{"serve"}, "nodeName: office"), "apply", "-f", "-")
	e2e.WaitOutput(t, second, "listens on 8080", "logs", "remote")
}
