package services

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// BenchmarkDecide measures one reconciliation in which a single pod has changed, for several sizes of namespace
// and Service.
func BenchmarkDecide(b *testing.B) {
	for _, n := range []struct{ endpoints, pods int }{{10, 1000}, {100, 1000}, {1000, 1000}, {10, 10000}} {
		b.Run(fmt.Sprintf("%d of %d", n.endpoints, n.pods), func(b *testing.B) {
			// The hub is the in-memory cluster state. Decide reads it and returns the controller's writes.
			hub := journal.NewHub(journal.NewState(api.Decode))
			seq := uint64(0)
			write := func(objects ...api.Object) {
				e := journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: seq}
				for _, o := range objects {
					value, err := api.Encode(o)
					if err != nil {
						b.Fatal(err)
					}
					e.Changes = append(e.Changes, journal.Change{Key: api.KeyOf(o), Value: value, Index: api.Indexes(o)})
				}
				state, err := hub.Snapshot().Apply(1, e)
				if err != nil {
					b.Fatal(err)
				}
				hub.Publish(state)
				seq = state.Seq()
			}
			pod := func(i int, ready corev1.ConditionStatus) *corev1.Pod {
				app := "a"
				if i >= n.endpoints {
					app = "other"
				}
				return &corev1.Pod{
					ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprintf("p%05d", i), UID: types.UID(fmt.Sprint(i)), Labels: map[string]string{"app": app}},
					Spec:       corev1.PodSpec{NodeName: "n1"},
					Status: corev1.PodStatus{
						Phase: corev1.PodRunning, PodIP: fmt.Sprintf("10.1.%d.%d", i/250, i%250+1),
						Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}},
					},
				}
			}
			svc := &corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a", UID: "s"},
				Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": "a"}, ClusterIP: "10.96.0.1", Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP}}},
			}
			write(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}}, svc)
			for i := range n.pods {
				write(pod(i, corev1.ConditionTrue))
			}
			s := &state{hub: hub, key: api.KeyOf(svc), config: Config{Domain: "cluster.local"}}
			for i, c := range s.Decide(time.Now()).Changes {
				if c.Object.GetName() == "" {
					c.Object.SetName(fmt.Sprintf("a-%d", i))
				}
				c.Object.SetUID(types.UID(fmt.Sprint("o", i)))
				write(c.Object)
			}
			if left := s.Decide(time.Now()).Changes; len(left) > 0 {
				b.Fatalf("%d changes of what is written, want 0", len(left))
			}
			write(pod(0, corev1.ConditionFalse))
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
