package pods

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// toleration is [tolerated], with two exceptions to the default for a node that is not ready.
// A pod with a local volume stays, because its replacement would wait for the same node. Any other
// pod that is being stopped for a node shutdown leaves immediately if another node is ready.
func (s *state) toleration(pod *corev1.Pod, t corev1.Taint) time.Duration {
	may := tolerated(pod, t, s.patience)
	switch {
	case t.Key != corev1.TaintNodeNotReady || may == forever || hasToleration(pod, t):
		return may
	case len(s.localClaims(pod)) > 0:
		return forever
	case shutdown.Affects(pod) && slices.ContainsFunc(s.hub.List("nodes", ""), isReady):
		return 0
	}
	return may
}

func hasToleration(pod *corev1.Pod, t corev1.Taint) bool {
	return schedulingv1.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, &t, false)
}

func isReady(node *journal.Record) bool {
	return slices.ContainsFunc(reconcile.Object(node).(*corev1.Node).Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}
