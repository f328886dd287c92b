//go:build integration

package observability_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The CLI and the dashboard are enough to diagnose problems in a three-node cluster under load.
func TestTroubleshootingUnderLoad(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 3, 0) // three servers (m1, m2, m3) and no workers
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	m1, m2 := c.Hosts[0], c.Hosts[1]
	ann := filepath.Join(t.TempDir(), "ann")
	m1.Troupe("credential", "create", "--user", "ann", "--group", "system:masters", ann)
	m1.TroupeIn(e2e.WithLongShutdown(e2e.WebManifest(6, "troupe-test")), "apply", "-f", "-")
	m1.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	load := e2e.StartTraffic(t, m1, "http://"+m1.Troupe("get", "service", "web", "-o", "jsonpath={.spec.clusterIP}")+"/")
	load.WaitResponses(t, 50)

	t.Run("why a pod does not start", func(t *testing.T) {
		m1.For(t).TroupeIn(`apiVersion: v1
kind: Pod
metadata: {name: large}
spec:
  containers: [{name: c, image: troupe-test, resources: {requests: {memory: 900Gi}}}]
`, "apply", "-f", "-")
		lab.Eventually(t, e2e.Timeout, "it is told", func() error {
			out, said, _ := m1.For(t).TryTroupe("", "why", "pod", "large")
			if !strings.Contains(out, "3 nodes lack memory") || !strings.Contains(out, "900Gi") {
				return errors.New(out + said)
			}
			return nil
		})
		if out := m1.For(t).Troupe("why"); !strings.Contains(out, "pod/large") || strings.Contains(out, "web") {
			t.Errorf("what waits: %s", out)
		}
	})
	// Actors are the agent's supervised components, named NODE:PATH. The pattern takes the name and latency of the
	// slowest from "actors --hot", and "actors describe" must agree. "actors restart" injects a failure.
	t.Run("which actor is slow", func(t *testing.T) {
		lab.Eventually(t, e2e.Timeout, "the slowest says so itself", func() error { // its latency can grow between the queries
			out, said, _ := m1.For(t).TryTroupe("", "actors", "--hot")
			_, slow, _ := strings.Cut(out, "\nSlowest:\n")
			first := regexp.MustCompile(`(?m)^(m\d:\S+) .* (\S+) \S+$`).FindStringSubmatch(slow)
			if first == nil {
				return fmt.Errorf("no actor is slow: %s%s", out, said)
			}
			if told, said, _ := m1.For(t).TryTroupe("", "actors", "describe", first[1]); !strings.Contains(told, "Slowest:       "+first[2]) {
				return fmt.Errorf("%s is the slowest: %s\nby itself: %s%s", first[1], out, told, said)
			}
			return nil
		})
		for range 3 { // an actor that keeps restarting stands out
			m1.For(t).Troupe("actors", "restart", "m3:node/resolver")
		}
		lab.Eventually(t, e2e.Timeout, "it is seen", func() error {
			if out := m1.For(t).Troupe("actors", "--hot"); !regexp.MustCompile(`m3:node/resolver .* failure injected on request`).MatchString(out) {
				return errors.New(out)
			}
			return nil
		})
	})
	t.Run("who scaled a deployment down", func(t *testing.T) {
		m2.For(t).Troupe("--credential", ann, "scale", "deployment", "web", "--replicas=2")
		lab.Eventually(t, e2e.Timeout, "it is told", func() error {
			out, said, _ := m1.For(t).TryTroupe("", "history", "deployments", "--spec", "--since", "10m")
			if !regexp.MustCompile(`ann .*spec\.replicas: 6 → 2`).MatchString(out) {
				return errors.New(out + said)
			}
			return nil
		})
		for _, step := range []string{"deployments.apps/default/web", "by ann", "writes replicasets.apps/default/web-"} {
			e2e.WaitOutput(t, m1.For(t), step, "trace", "deployment/web")
		}
	})
	load.StopAndCheck(t)
}
