package reasons_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/messages"
)

// The new pod web-a is unschedulable because of failure, and holder is the revision of the running web-b. A conflict
// with an old pod blocks the rollout; that text includes its remedy, so there is no separate next step. A conflict
// within one revision only names web-b, and a taint has nothing to do with it. serve (inquiry_test.go) returns the
// server of "troupe why", with says as the controllers' reports.
func TestAPodThatConflictsWithItsOwnDeployment(t *testing.T) {
	replica := func(name, hash, node string) *corev1.Pod {
		p := &corev1.Pod{ObjectMeta: meta("team", name), Spec: corev1.PodSpec{
			NodeName: node, Containers: []corev1.Container{{Name: "c", Ports: []corev1.ContainerPort{{HostPort: 80}}}},
			Affinity: &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{LabelSelector: &metav1.LabelSelector{}}}}},
		}}
		p.Labels["pod-template-hash"], p.OwnerReferences = hash, []metav1.OwnerReference{{Kind: "ReplicaSet", Name: "web-" + hash, Controller: ptr.To(true)}}
		return p
	}
	for _, c := range []struct {
		failure      catalog.Variant
		holder, want string
	}{
		{catalog.HostPortInUse, "old", "RolloutBlocked"},
		{catalog.AntiAffinity, "old", "RolloutBlocked"},
		{catalog.HostPortInUse, "new", "Unschedulable"},
		{catalog.Tainted, "old", "Unschedulable"},
	} {
		says := map[string]*messages.Reason{"web-a": why.As(c.failure, why.Stuck("Unschedulable", "is Pending"))}
		s := serve(t, []string{"pods"}, says, replica("web-a", "new", ""), replica("web-b", c.holder, "n1"))
		r, err := s.GetReason(t.Context(), &messages.GetReason{Resource: "pods", Namespace: "team", Name: "web-a"})
		if err != nil || r.Code != c.want || strings.Contains(r.Text, "web-b") == (c.failure == catalog.Tainted) || (r.NextStep != "") != (c.want == "Unschedulable") {
			t.Errorf("%+v: unexpected reason %v, %v", c, r, err)
		}
	}
}
