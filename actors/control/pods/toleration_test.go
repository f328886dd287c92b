package pods

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/restore/displaced"
)

// A displaced pod is an at-most-once pod that the restore of a snapshot terminates. Its successors wait for it. Once
// its node is fenced (the lease has expired, so the pod is dead), it is removed even if it tolerates every taint.
func TestAFencedDisplacedPodIsRemovedDespiteItsToleration(t *testing.T) {
	now := time.Unix(1000, 0)
	tolerant := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "p", Annotations: map[string]string{api.AtMostOnceAnnotation: "true"}},
		Spec: corev1.PodSpec{
			NodeName: "n", TerminationGracePeriodSeconds: new(int64(30)),
			Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		},
	}
	for name, c := range map[string]struct {
		pod        *corev1.Pod
		leaseEnded string
		removed    bool
	}{
		"fenced":        {displaced.Terminate(tolerant, now), "true", true},
		"not fenced":    {displaced.Terminate(tolerant, now), "", false},
		"not displaced": {tolerant, "true", false},
	} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", Annotations: map[string]string{liveness.LeaseEnded: c.leaseEnded}}}
		node.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoExecute}}
		s := &state{hub: journal.NewHub(journal.NewState(api.Decode)), key: api.KeyOf(c.pod)}
		// 1 is the pod's resourceVersion.
		changes := s.decideOnNode(c.pod, node, 1, now).Changes
		if changed := len(changes) > 0; changed != c.removed || changed && changes[0].Op != command.Delete {
			t.Errorf("%s: got %v, want removed=%t", name, changes, c.removed)
		}
	}
}
