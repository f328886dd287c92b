//go:build integration && long

package upgrade_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestRollingUpgrade upgrades three servers and a worker node. In every mix of versions, a new pod starts on each
// node. Running pods are not restarted, and their Service loses no request. requireNewFeature
// marks a feature of this version as used. That needs all nodes upgraded, and rules out a downgrade.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	c := lab.NewCluster(t)
	c.Settings = lab.SlowFailureDetection
	for i, role := range []string{"", "server", "server", "node"} {
		h := c.Host(fmt.Sprintf("m%d", i+1))
		h.Options.Programs = earliest(t)
		if role != "" {
			c.Invite(h, role)
		}
		h.Up()
		h.LoadImages("busybox", "troupe-test")
		c.Hosts = append(c.Hosts, h)
	}
	// These are m1, m3 and m4. All run the earliest version that can share a cluster with this checkout, "current".
	// install restarts an agent with other programs (previous_test.go).
	first, last, worker := c.Hosts[0], c.Hosts[2], c.Hosts[3]
	url := e2e.DeployWeb(t, first, 4)
	web := e2e.Identities(e2e.WaitReady(t, first, "web", 4))
	e2e.WaitRoundRobin(t, worker, url, 4)
	first.Troupe("create", "ingress", "web", "--rule=/*=web:80")
	traffic := e2e.StartTraffic(t, worker, url)

	change := func(h *lab.Host, programs string) {
		t.Helper()
		install(h, programs)
		lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(first, 3) })
		version := awaitVersion(t, first, h)
		members := first.Troupe("members")
		if !regexp.MustCompile(`(?m)^` + h.Name + `\b.* ` + regexp.QuoteMeta(version) + `( |$)`).MatchString(members) {
			t.Errorf("%s runs %s, but members shows:\n%s", h.Name, version, members)
		}
		t.Logf("leader %s:\n%s", c.Leader(first).Name, members)
		for _, on := range c.Hosts {
			startPod(t, first, on.Name)
		}
		traffic.WaitResponses(t, 10)
	}

	// The leader goes last, so that an old leader has upgraded followers.
	servers := slices.Clone(c.Hosts[:3])
	leader := slices.Index(servers, c.Leader(first))
	servers[leader], servers[2] = servers[2], servers[leader]
	for _, h := range append(servers, worker) {
		if h == worker {
			expectRefusal(t, first, "node m4 does not support", requireNewFeature...)
		}
		change(h, current)
	}

	for _, h := range c.Hosts {
		e2e.WaitHTTP(t, first, "http://"+h.Addr.String()+"/")
	}

	// No new feature is in use, so the nodes can go back.
	change(worker, earliest(t))
	change(last, earliest(t))
	expectRefusal(t, first, "nodes m3, m4 do not support", requireNewFeature...)
	first.Troupe("credential", "revoke", "--user", "leaked") // both versions support these
	first.Troupe("ca", "rotate")
	change(last, current)
	change(worker, current)

	first.Troupe(requireNewFeature...)
	expectDowngradeRefused(t, last)
	expectDowngradeRefused(t, worker)
	late := c.Host("late")
	late.Options.Programs = earliest(t)
	c.Invite(late, "node")
	if _, stderr, code := late.TryUp(); code == 0 || !strings.Contains(stderr, "too old for the cluster, which uses "+string(newFeature)) {
		t.Errorf("the earliest agent joins: exit code %d: %s", code, stderr)
	}
	startPod(t, first, worker.Name)

	traffic.StopAndCheck(t)
	e2e.CheckUnchanged(t, "the upgrade", web, e2e.Identities(e2e.WaitReady(t, first, "web", 4)))
}
