package ingress_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/nodecheck"
)

// The proxy runs on n1.
func TestUnreachablePodsAreAvoidedIfThereAreOthers(t *testing.T) {
	tainted := func(podCIDR string) *corev1.Node {
		taint := corev1.Taint{Key: string(nodecheck.PodNetwork), Effect: corev1.TaintEffectNoSchedule}
		return &corev1.Node{Spec: corev1.NodeSpec{PodCIDR: podCIDR, Taints: []corev1.Taint{taint}}}
	}
	both := []string{"10.244.2.7", "10.244.3.7"}
	w := newWorld(t, site("a/site", "a.test/"), service("a/web"), slice("a/web-1", both...))
	for _, step := range []struct {
		name string
		node *corev1.Node
		want []string
	}{
		{"n1", tainted("10.244.2.0/24"), both},
		{"n2", tainted("10.244.2.0/24"), both[1:]},
		{"n3", tainted("10.244.3.0/24"), both},
		{"n2", &corev1.Node{}, both[:1]},
		{"n3", nil, both},
	} {
		w.plan.SeeTaints(step.name, step.node)
		w.flush()
		var got []string
		for _, e := range w.backends["a/web:http"].Endpoints {
			got = append(got, e.Address.Addr().String())
		}
		if !slices.Equal(got, step.want) {
			t.Errorf("after a change of %s, the endpoints are %v, want %v", step.name, got, step.want)
		}
	}
}
