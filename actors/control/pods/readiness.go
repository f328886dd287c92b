package pods

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecondition"
)

// kubernetesDetection is Kubernetes' --node-monitor-grace-period. Database operators promote a
// replica when the primary's pod is not ready, and rely on this time for the primary to stop itself.
const kubernetesDetection = 50 * time.Second

// outage is one period in which the pod's node is unreachable.
type outage struct {
	began  metav1.Time // of the node's Ready condition; identifies the outage
	seen   time.Time   // on the leader's clock
	marked bool        // the pod was marked not ready
}

// markNotReady clears the Ready condition of a pod on an unreachable node. It does so once per
// outage, so that it never overwrites what the node reports when it returns. If it is too early,
// it returns the time to wait, and otherwise forever.
func (s *state) markNotReady(pod *corev1.Pod, node *corev1.Node, version uint64, now time.Time) ([]command.Change, time.Duration) {
	if !nodecondition.IsUnreachable(node) {
		return nil, forever
	}
	if began := nodecondition.Ready(node).LastTransitionTime; !s.outage.began.Equal(&began) {
		s.outage = outage{began: began, seen: now}
	}
	if s.outage.marked || s.outage.began.IsZero() {
		return nil, forever
	}
	// Detecting the outage took the Silence timeout. An operator's pod waits for the rest of
	// kubernetesDetection.
	if wait := kubernetesDetection - s.timeouts.For(node).Silence - now.Sub(s.outage.seen); wait > 0 && s.hasOperator(pod) {
		return nil, wait
	}
	s.outage.marked = true
	marked := pod.DeepCopy()
	for i := range marked.Status.Conditions {
		if c := &marked.Status.Conditions[i]; c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue {
			c.Status = corev1.ConditionFalse
			c.Reason = api.ReasonNodeSilent
			c.LastTransitionTime = metav1.NewTime(now.Truncate(time.Second))
			return []command.Change{
				{Op: command.Status, Key: s.key, Object: marked, UID: pod.UID, Version: version},
				command.Event(pod, reconcile.Lookup(s.hub), "node-controller", "", corev1.EventTypeWarning, "NodeNotReady", "Node is not ready", now),
			}, forever
		}
	}
	return nil, forever
}
