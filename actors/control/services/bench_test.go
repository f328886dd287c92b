package services

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// BenchmarkDecide measures one reconciliation in which a single pod has changed, for several sizes of namespace
// and Service.
func BenchmarkDecide(b *testing.B) {
	for _, n := range []struct{ endpoints, pods int }{{10, 1000}, {100, 1000}, {1000, 1000}, {10, 10000}} {
		b.Run(fmt.Sprintf("%d of %d", n.endpoints, n.pods), func(b *testing.B) {
			c := newTestCluster(b)
			for i := range n.pods {
				app := "web"
				if i >= n.endpoints {
					app = "other"
				}
				c.write(podOf(app, i, corev1.ConditionTrue))
			}
			s := c.newDecider()
			c.commit(decide(s))
			c.write(podOf("web", 0, corev1.ConditionFalse))
			b.ReportAllocs()
			for b.Loop() {
				// The Endpoints and one EndpointSlice change. They are not stored, so each iteration does the same
				// work.
				if d := s.Decide(time.Now()); len(d.Changes) != 2 {
					b.Fatalf("%d changes, want 2", len(d.Changes))
				}
			}
		})
	}
}
