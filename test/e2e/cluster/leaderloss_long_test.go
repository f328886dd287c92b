//go:build integration && long

package cluster_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// A leader that loses power or its network closes no connection. The worker nodes that stream their feed from it
// learn of its successor only after the feed has timed out, and must not count as unreachable meanwhile.
func TestWorkerNodesStayReadyWhenTheLeaderVanishes(t *testing.T) {
	for name, timeouts := range map[string]string{"default timeouts": "", "the shortest silence": "silence: 2s"} {
		t.Run(name, func(t *testing.T) {
			c := e2e.StartDetectingCluster(t, 3, 4, timeouts)
			servers, workers := c.Hosts[:3], c.Hosts[3:]
			for round := range 6 { // each worker node picks its first server at random
				leader := c.Leader(servers[0])
				survivor := without(servers, leader)[0]
				for _, h := range c.Hosts {
					waitReady(t, survivor, h, true)
				}
				before := readySince(t, survivor, workers)

				c.Net.Cut(leader)
				waitReady(t, survivor, leader, false)
				time.Sleep(3 * time.Second) // for a worker node to be marked after the leader
				if after := readySince(t, survivor, workers); !slices.Equal(before, after) {
					t.Errorf("round %d: the worker nodes' Ready conditions changed from %q to %q", round, before, after)
				}
				c.Net.Heal()
				waitReady(t, survivor, leader, true)
			}
		})
	}
}

// waitReady waits until the host at reports that node is Ready, or that it is not.
func waitReady(t *testing.T, at, node *lab.Host, want bool) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%s is Ready: %t", node.Name, want), func() error {
		n, err := at.Client().CoreV1().Nodes().Get(e2e.RequestContext(t), node.Name, metav1.GetOptions{})
		if err == nil && nodecondition.IsReady(n) != want {
			err = fmt.Errorf("its Ready condition is %s", nodecondition.Ready(n).Status)
		}
		return err
	})
}

// readySince describes the status and the last transition of each node's Ready condition.
func readySince(t *testing.T, at *lab.Host, nodes []*lab.Host) (all []string) {
	t.Helper()
	for _, h := range nodes {
		ready := nodecondition.Ready(must.Get(at.Client().CoreV1().Nodes().Get(e2e.RequestContext(t), h.Name, metav1.GetOptions{}))(t))
		all = append(all, fmt.Sprintf("%s: %s since %s", h.Name, ready.Status, ready.LastTransitionTime.Format(time.TimeOnly)))
	}
	return all
}
