package pods

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// Explain implements [reconcile.Explainer]. It refers to the scheduler for an unscheduled pod, and
// to the node for a pod whose node is reachable.
func (s *state) Explain(api.Key, time.Time) *messages.Reason {
	hub := s.hub.Snapshot()
	pod := journal.MustLookup[*corev1.Pod](hub, s.key)
	if pod == nil {
		return nil
	}
	node, _ := hub.Get(journal.Key[*corev1.Node]("", pod.Spec.NodeName))
	deletionReason := reconcile.Leaving(hub, pod)
	switch {
	case deletionReason != nil && (pod.Spec.NodeName == "" || api.Ended(pod.Status.Phase)):
		return deletionReason
	case pod.Spec.NodeName == "":
		return s.explainUnscheduled(pod)
	case node == nil && len(pod.Status.Conditions) == 0: // neither the scheduler nor a node has seen it
		r := why.Stuck(catalog.NodeNotFound, "has the nodeName %s, but there is no such node, so the pod will be removed: correct or remove nodeName", pod.Spec.NodeName)
		return why.Since(r, s.nodeMissingSince, s.nodeMissingSince.Add(s.orphanTimeout(pod)))
	case node == nil:
		r := why.Waiting(catalog.NodeDeleted, "was on node %s, which has been deleted: the pod will be removed shortly", pod.Spec.NodeName)
		return why.Since(r, s.nodeMissingSince, s.nodeMissingSince.Add(s.orphanTimeout(pod)))
	}
	n := journal.MustDecode[*corev1.Node](node)
	if nodecondition.IsUnreachable(n) {
		return s.explainUnreachable(pod, n)
	}
	if api.Ended(pod.Status.Phase) && pod.DeletionTimestamp == nil {
		return explainTerminated(pod)
	}
	if fault := liveness.FaultOf(n).Reason; fault != "" { // the node's own view may be stale
		r := why.Since(why.Stuck(catalog.NodeNotReady, "is on node %s, which is not ready (%s)", n.Name, fault), nodecondition.Ready(n).LastTransitionTime.Time, s.evictAt)
		return why.For(r, append(s.claimCauses(pod), why.Object(node.Key))...)
	}
	onNode := why.On(pod.Spec.NodeName, why.Actor(why.Pods, s.key))
	if s.evictionBlocker != "" {
		r := why.Stuck(catalog.NodeNotReady, "stays on node %s, which is not ready, because a replacement could not run: %s", pod.Spec.NodeName, s.evictionBlocker)
		return why.For(r, why.Object(node.Key), onNode)
	}
	return onNode
}

func (s *state) explainUnscheduled(pod *corev1.Pod) *messages.Reason {
	var gates []string
	for _, g := range pod.Spec.SchedulingGates {
		gates = append(gates, g.Name)
	}
	switch {
	case len(gates) > 0:
		r := why.Stuck(catalog.SchedulingGated, "is Pending: its scheduling gates must be removed first (%s)", strings.Join(gates, ", "))
		return why.Since(r, pod.CreationTimestamp.Time, time.Time{})
	case pod.Spec.SchedulerName != corev1.DefaultSchedulerName:
		r := why.Stuck(catalog.OtherScheduler, "is Pending: its scheduler %q has not scheduled it", pod.Spec.SchedulerName)
		return why.Since(r, pod.CreationTimestamp.Time, time.Time{})
	}
	return why.Actor(why.Scheduler, s.key)
}

// explainUnreachable describes what happens to a pod whose node is unreachable. It names no particular obstacle if
// the node has no NoExecute taint yet, is marked out of service, or the pod is known to have stopped.
func (s *state) explainUnreachable(pod *corev1.Pod, node *corev1.Node) *messages.Reason {
	causes := []*messages.Reason{why.Object(api.KeyOf(node))}
	var r *messages.Reason
	switch exclusive := s.exclusiveUse(pod); {
	case !hasNoExecuteTaint(node, corev1.TaintNodeUnreachable) || isOutOfService(node) || s.isStopped(pod, node): // gets the general reason below
	case api.AtMostOnce(pod):
		r = why.Waiting(catalog.NodeUnreachable, "may still be running on node %s, which is unreachable: it is not replaced until the node's lease has expired", node.Name)
	case s.isGuardedByAttachment(pod):
		r = s.explainAttached(pod, node)
	case exclusive != "":
		causes = append(causes, s.claimCauses(pod)...)
		r = why.Stuck(catalog.NodeUnreachable, "may still be running on node %s, which is unreachable, and no second pod may use %s: wait for the node, or %s", node.Name, exclusive, liveness.Fencing(node.Name))
	case pod.DeletionTimestamp != nil && !s.isReplica(pod):
		r = why.Stuck(catalog.NodeUnreachable, "is Terminating on node %s, which is unreachable and cannot confirm that it has stopped: wait for the node, or %s", node.Name, liveness.Fencing(node.Name))
	case s.evictionBlocker != "":
		r = why.Stuck(catalog.NodeUnreachable, "stays on node %s, which is unreachable, because a replacement could not run: %s", node.Name, s.evictionBlocker)
	case isBare(pod) && s.evictAt.IsZero():
		r = why.Stuck(catalog.NodeUnreachable, "is on node %s, which is unreachable, and no controller would replace it: wait for the node, or %s", node.Name, liveness.Fencing(node.Name))
	}
	if r == nil {
		r = why.Since(why.Stuck(catalog.NodeUnreachable, "is on node %s, which is unreachable", node.Name), nodecondition.Ready(node).LastTransitionTime.Time, s.evictAt)
	}
	return why.For(r, causes...)
}

// explainAttached describes a pod whose CSI volumes are attached to an unreachable node.
func (s *state) explainAttached(pod *corev1.Pod, node *corev1.Node) *messages.Reason {
	var eviction string
	var evictAt time.Time
	switch {
	case pod.DeletionTimestamp != nil:
		eviction = "is Terminating, but "
	case s.evictionBlocker != "":
		eviction = "is not evicted, because a replacement could not run (" + s.evictionBlocker + "). It "
	case !s.evictAt.IsZero():
		eviction, evictAt = "will be evicted if a replacement can run, but ", s.evictAt
	}
	r := why.Stuck(catalog.NodeUnreachable, "%smay still be running on node %s, which is unreachable, so %s stays attached there: wait for the node, or %s",
		eviction, node.Name, s.exclusiveUse(pod), liveness.Fencing(node.Name))
	return why.Since(r, nodecondition.Ready(node).LastTransitionTime.Time, evictAt)
}

// claimCauses refers to the pod's local PVCs, whose explanations describe how to fail over.
func (s *state) claimCauses(pod *corev1.Pod) (causes []*messages.Reason) {
	for _, claim := range s.localClaims(pod) {
		causes = append(causes, why.Object(claim))
	}
	return causes
}

func explainTerminated(pod *corev1.Pod) *messages.Reason {
	var at time.Time
	for _, c := range pod.Status.ContainerStatuses {
		if t := c.State.Terminated; t != nil && t.FinishedAt.After(at) {
			at = t.FinishedAt.Time
		}
	}
	r := why.Done("has terminated: %s", pod.Status.Phase)
	if text := strings.Trim(pod.Status.Reason+": "+pod.Status.Message, ": "); text != "" {
		r = why.Done("has terminated: %s (%s)", pod.Status.Phase, text)
	}
	if pod.Status.Reason == api.ReasonEvicted {
		r = why.As(catalog.Evicted, r)
	}
	return why.Since(r, at, time.Time{})
}
