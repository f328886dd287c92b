//go:build integration && long

package sleep_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// An idle workload "sleeps": it is scaled to zero, and the next connection is held until a pod runs again.
// mustRequest does not retry, so it fails if that connection is lost.
func TestSleepAndWakeUnderFailures(t *testing.T) {
	t.Parallel()
	// The cluster has three servers and no workers. A node counts as unreachable after 8 s without a heartbeat.
	c := e2e.StartDetectingCluster(t, 3, 0, "silence: 8s")
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	others := func(h *lab.Host) []*lab.Host {
		return slices.DeleteFunc(slices.Clone(c.Hosts), func(o *lab.Host) bool { return o == h })
	}
	rejoin := func(h *lab.Host) {
		h.Up()
		lab.Eventually(t, e2e.Timeout, "all nodes are ready", func() error { return c.Voters(h, 3) })
	}
	// web sleeps after one idle second. The last arguments of waitAsleep name lost nodes, on which pods may remain
	// (fixture_test.go).
	web := app{kind: "Deployment", name: "web", replicas: 1, port: 80}
	svc := web.deploy(t, c.Hosts[0])
	url := clusterURL(svc)
	web.waitAsleep(t, c.Hosts[0])

	t.Log("a connection that arrives without a leader is served by the next leader")
	leader := c.Leader(c.Hosts[0])
	rest := others(leader)
	leader.Kill()
	mustRequest(t, rest[0], url)

	t.Log("the workload sleeps and wakes while that node is unreachable")
	web.waitAsleep(t, rest[0], leader.Name)
	mustRequest(t, rest[1], url)
	web.waitAsleep(t, rest[0], leader.Name)

	t.Log("a connection that arrives while its node's agent is down is served when the agent is back")
	served := make(chan error, 1)
	go func() {
		_, err := request(leader, url)
		served <- err
	}()
	rejoin(leader)
	if err := <-served; err != nil {
		t.Fatal(err)
	}

	t.Log("a lost node that had the pod and an open connection neither keeps the workload awake nor blocks its start")
	victim := others(c.Leader(leader))[0]
	rest = others(victim)
	web.waitAsleep(t, rest[0])
	// The pod that the next connection wakes can then run only on the victim.
	rest[0].Troupe("cordon", rest[0].Name, rest[1].Name)
	conn, err := victim.Dial(t.Context(), "tcp", svc.Spec.ClusterIP+":80")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	rest[0].Troupe("uncordon", rest[0].Name, rest[1].Name)
	c.Net.Cut(victim)
	web.waitAsleep(t, rest[0], victim.Name)
	mustRequest(t, rest[1], url)

	t.Log("the node serves the workload again after the partition")
	conn.Close()
	c.Net.Heal()
	lab.Eventually(t, e2e.Timeout, "all nodes are ready", func() error { return c.Voters(rest[0], 3) })
	lab.Eventually(t, e2e.Timeout, "the node has caught up", func() error {
		if _, err := e2e.Get(victim, url); err != nil {
			return fmt.Errorf("from %s: %w", victim.Name, err)
		}
		return nil
	})
	web.waitAsleep(t, rest[0])
	mustRequest(t, victim, url)
}
