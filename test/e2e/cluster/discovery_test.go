//go:build integration && long

package cluster_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestAClusterWithoutConsul runs the scenarios of membership_test.go on three servers and two workers that join by
// token alone.
func TestAClusterWithoutConsul(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t)
	// Pods stay on an unreachable node for 15 s, which is long enough for its agent to restart.
	c.Settings = "failure: {unreachable: 15s}"
	c.Start(3, 2)
	testCluster(t, c)
}

// Nodes find each other from saved addresses, or through Consul. A running cluster can switch between the two,
// node by node, and survives address changes. If all servers move together, the saved addresses are useless: the
// servers then use Consul, and the worker gets a new join token.
func TestDiscoveryChanges(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t)
	c.Settings = lab.SlowFailureDetection
	c.Start(3, 1)
	servers, worker := c.Hosts[:3], c.Hosts[3]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
		h.Options.Flags = h.Options.Flags[:2] // without the token
	}
	// checkCanary verifies that two pods, started here, still respond and have not restarted.
	checkCanary := e2e.StartCanary(t, servers[0])
	pods := 0
	checkHealthy := func(t *testing.T) {
		t.Helper()
		waitWritable(t, servers...)
		lab.Eventually(t, e2e.Timeout, "three servers vote", func() error { return c.Voters(servers[0], 3) })
		for _, h := range c.Hosts {
			pods++
			checkRunsPod(t, servers[pods%3], h, fmt.Sprintf("pod-%d", pods))
		}
	}
	restartEachWith := func(flags ...string) func(*testing.T) {
		return func(t *testing.T) {
			for _, h := range c.Hosts {
				if out, stderr, code := h.For(t).TryUp(flags...); code != 0 || !strings.Contains(stderr, "--consul") {
					t.Fatalf("%s: exit code %d: %s%s", h.Name, code, out, stderr)
				}
				checkHealthy(t)
			}
			checkCanary(t)
		}
	}
	// The cluster is named after its first node, m1. "troupe up" restarts a running agent if flags have changed, and
	// names those flags on standard error.
	consul := c.Net.StartConsul()
	t.Run("Consul is adopted", restartEachWith("--cluster", "m1", "--consul", consul.Address))
	t.Run("a flag is valid together with the earlier ones", func(t *testing.T) {
		if out, stderr, code := worker.For(t).TryUp("--consul", "http://"+consul.Address); code != 0 || !strings.Contains(stderr, "to apply --consul;") {
			t.Errorf("exit code %d: %s%s", code, out, stderr)
		}
	})
	t.Run("Consul is dropped", restartEachWith("--consul="))

	t.Run("nodes change their addresses", func(t *testing.T) {
		for _, h := range []*lab.Host{worker, c.Leader(servers[0])} {
			h.For(t).End()
			c.Net.Move(h)
			h.For(t).Up()
			checkHealthy(t)
		}
	})
	t.Run("all servers change their addresses", func(t *testing.T) {
		for _, h := range servers {
			h.For(t).End()
			c.Net.Move(h)
		}
		var starting sync.WaitGroup
		for _, h := range servers {
			starting.Go(func() {
				if out, stderr, code := h.For(t).TryUp("--cluster", "m1", "--consul", consul.Address); code != 0 {
					t.Errorf("%s with Consul: exit code %d: %s%s", h.Name, code, out, stderr)
				}
			})
		}
		starting.Wait()
		lab.Eventually(t, e2e.Timeout, "the servers have published their addresses", func() error {
			if m := lab.MembersOf(t, servers[0]); len(m.Members) < 3 || !strings.HasPrefix(m.Members[0].Address, servers[0].Addr.String()+":") {
				return fmt.Errorf("%+v", m)
			}
			return nil
		})
		token := strings.TrimSpace(servers[0].For(t).Troupe("token", "create", "--role", "node"))
		if out, stderr, code := worker.For(t).TryUp("--join", token); code != 0 || !strings.Contains(stderr, "to apply --join") {
			t.Fatalf("the worker with a new token: exit code %d: %s%s", code, out, stderr)
		}
		checkHealthy(t)
	})
}
