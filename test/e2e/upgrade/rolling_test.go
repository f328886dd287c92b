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

// TestRollingUpgrade upgrades three servers and a worker node. In every mix of versions, a new pod
// starts on each node. Running pods are not restarted, and their Service loses no request.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	c := lab.NewCluster(t) // the previous version needs Consul, and has no failure.election
	c.Settings = lab.SlowFailureDetection
	for i, role := range []string{"", "server", "server", "node"} {
		h := c.Host(fmt.Sprintf("m%d", i+1))
		h.Options.Programs = previous(t)
		if role != "" {
			c.Invite(h, role)
		}
		h.Up()
		h.LoadImages("busybox", "troupe-test")
		c.Hosts = append(c.Hosts, h)
	}
	first, last, worker := c.Hosts[0], c.Hosts[2], c.Hosts[3]
	url := e2e.DeployWeb(t, first, 4)
	web := e2e.Identities(e2e.WaitReady(t, first, "web", 4))
	e2e.WaitRoundRobin(t, worker, url, 4)
	first.Troupe("create", "ingress", "web", "--rule=/*=web:80") // upgraded servers add it to the feed of an old worker node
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
	userNamespace := e2e.PodManifest("isolated", "busybox", []string{"true"}, "hostUsers: false")
	expectGated := func(nodes string) {
		t.Helper()
		expectRefusal(t, first, nodes+" not support credential revocation", "", "credential", "revoke", "--user", "leaked")
		expectRefusal(t, first, nodes+" not support CA rotation", "", "ca", "rotate")
		expectRefusal(t, first, nodes+" not support hostUsers: false", userNamespace, "create", "-f", "-")
	}

	// The leader goes last, so that an old leader has upgraded followers.
	servers := slices.Clone(c.Hosts[:3])
	leader := slices.Index(servers, c.Leader(first))
	servers[leader], servers[2] = servers[2], servers[leader]
	for _, h := range append(servers, worker) {
		if h == worker {
			expectGated("node m4 does")
		}
		change(h, current)
	}

	for _, h := range c.Hosts {
		e2e.WaitHTTP(t, first, "http://"+h.Addr.String()+"/")
	}

	// No new feature is in use, so the nodes can go back.
	change(worker, previous(t))
	change(last, previous(t))
	expectGated("nodes m3, m4 do")
	late := c.Host("late")
	late.Options.Programs = previous(t)
	c.Invite(late, "node") // now, because the previous agent cannot read the tokens of an upgraded cluster
	change(last, current)
	change(worker, current)

	first.Troupe("credential", "revoke", "--user", "leaked")
	expectDowngradeRefused(t, last)
	expectDowngradeRefused(t, worker)
	if _, said, code := late.TryUp(); code == 0 || !strings.Contains(said, "too old for the cluster, which uses Troupe/credentialRevocation") {
		t.Errorf("the previous agent joins: exit code %d: %s", code, said)
	}
	first.Troupe("ca", "rotate")
	startPod(t, first, worker.Name)

	traffic.StopAndCheck(t)
	e2e.CheckUnchanged(t, "the upgrade", web, e2e.Identities(e2e.WaitReady(t, first, "web", 4)))
}
