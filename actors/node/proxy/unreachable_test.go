package proxy_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/nodecheck"
)

// The tainted node has the pods 10.64.0.8 to 10.64.0.15, and its hostNetwork pods have 10.64.0.9.
func TestUnreachablePodsAreAvoidedIfThereAreOthers(t *testing.T) {
	tainted := func(name string) *corev1.Node {
		return &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec:       corev1.NodeSpec{PodCIDR: "10.64.0.8/29", Taints: []corev1.Taint{{Key: string(nodecheck.PodNetwork), Effect: corev1.TaintEffectNoSchedule}}},
			Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.64.0.9"}}},
		}
	}
	run(t, nil, func(w *world) {
		otherIsUnready := slice(2, 2, 11)
		otherIsUnready.Endpoints[0].Conditions.Ready = new(false)
		w.objects.put(service(1), true)
		w.objects.put(slice(1, 1, 9, 10), true)
		w.objects.put(service(2), true)
		w.objects.put(otherIsUnready, true)
		w.objects.put(tainted(env.Node), true)
		w.Start()
		w.expectUpToDate() // the node's own taint changes nothing

		w.objects.put(tainted("n2"), true)
		w.Advance(0)
		want := []string{"10.96.0.21 → [10.64.0.1 10.64.0.9]", "10.96.0.22 → [10.64.0.11]"}
		if got := formatTable(w.table.Rules()); !slices.Equal(got, want) {
			t.Errorf("the table has %q, want %q", got, want)
		}

		repaired := tainted("n2")
		repaired.Spec.Taints = nil
		w.objects.put(repaired, true)
		w.Advance(0)
		w.expectUpToDate()
	})
}
