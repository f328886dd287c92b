//go:build integration

package addons_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// startPrometheus runs bin/alerts on h. await returns once a query has a result. That program (test/thirdparty/alerts) embeds
// Prometheus's scraper and query engine.
func startPrometheus(t *testing.T, h *lab.Host, root, dir string) (await func(format string, args ...any)) {
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	program := h.Command(ctx, filepath.Join(root, "bin", "alerts"), "--config", filepath.Join(dir, "prometheus.yml"), "--await", "--wait", (2 * e2e.Timeout).String())
	program.Stderr = t.Output()
	queries, err := program.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := program.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := program.Start(); err != nil {
		t.Fatalf(`%v: "make alerts" builds it`, err)
	}
	t.Cleanup(func() { queries.Close(); _ = program.Wait() })
	results := bufio.NewScanner(out)
	return func(format string, args ...any) {
		t.Helper()
		query := fmt.Sprintf(format, args...)
		if _, err := fmt.Fprintln(queries, query); err != nil || !results.Scan() {
			t.Fatalf("no result for %s (%v)", query, err)
		}
	}
}

// Prometheus scrapes the nodes through a server, which the label "via" names. Two of three servers are lost in
// turn. Both a running and a newly started Prometheus must still get each remaining node's metrics exactly once.
func TestPrometheusSurvivesTheLossOfServers(t *testing.T) {
	t.Parallel()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	// The cluster has three servers and one worker. A node counts as unreachable after 20 s without a heartbeat.
	c := e2e.StartDetectingCluster(t, 3, 1, "silence: 20s, election: 2s")
	servers, worker := slices.Clone(c.Hosts[:3]), c.Hosts[3]
	// dir has deploy/prometheus.yml, pointed at the servers' API port 7420, and the alert rules (prometheus_test.go).
	dir := configurePrometheus(t, root, servers...)
	agentDown := alertQuery(t, dir, "TroupeAgentDown")

	running := startPrometheus(t, worker, root, dir)
	running(`count(up) == 9 and sum(up) == 9`) // two targets for each node, and one for the state

	for down := 1; down <= 2; down++ { // the second loss ends the quorum
		lost := c.Leader(servers[0])
		servers = slices.DeleteFunc(servers, func(h *lab.Host) bool { return h.Name == lost.Name })
		c.Net.Cut(lost)
		for _, await := range []func(string, ...any){running, startPrometheus(t, worker, root, dir)} {
			await(`max(up{via="%s:7420"}) == 0`, lost.Addr)
			// Each remaining node has one series of each metric, and the alert TroupeAgentDown matches each lost node.
			await(`count(troupe_build_info) == %d and count(machine_memory_bytes) == %[1]d and count(%s) == %d`, len(c.Hosts)-down, agentDown, down)
			// While there is quorum, the metrics about API objects must still list all four Nodes, without duplicates.
			if down == 1 {
				// Only "up" keeps the label via. Metrics about objects also lack their target's label node.
				await(`count(kube_node_info{via=""}) == 4 and count(kube_namespace_created{namespace="default", node=""}) == 1`)
			}
		}
	}
}

// alertQuery returns the expression of an alert in the rules in dir.
func alertQuery(t *testing.T, dir, name string) string {
	rules := must.Get(os.ReadFile(filepath.Join(dir, "troupe-alerts.yml")))(t)
	return string(regexp.MustCompile(`alert: ` + name + `\s+(?:#.*\s+)*expr: (.+)`).FindSubmatch(rules)[1])
}
