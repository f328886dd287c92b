package pods

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// Explain implements [reconcile.Explainer]. Of a pod that is nowhere yet the
// scheduler knows more, of others their machine.
func (s *state) Explain(_ api.Key, now time.Time) *messages.Reason {
	hub := s.hub.Snapshot()
	record, _ := hub.Get(s.key)
	pod, ok := reconcile.Object(record).(*corev1.Pod)
	if !ok {
		return nil
	}
	node, _ := hub.Get(api.Key{Resource: "nodes", Name: pod.Spec.NodeName})
	leaving := reconcile.Leaving(hub, pod)
	switch {
	case leaving != nil && (pod.Spec.NodeName == "" || api.Ended(pod.Status.Phase)):
		return leaving
	case pod.Spec.NodeName == "":
		return s.unplaced(pod)
	case node == nil:
		r := why.Waiting("was on node %s, which has been deleted: the pod will be removed shortly", pod.Spec.NodeName)
		return why.Since(r, s.lostAt, s.lostAt.Add(quarantine))
	}
	if n := reconcile.Object(node).(*corev1.Node); unknown(n) {
		return s.outOfSight(pod, n, now)
	}
	if api.Ended(pod.Status.Phase) && pod.DeletionTimestamp == nil {
		return ended(pod)
	}
	return why.On(pod.Spec.NodeName, why.Actor(why.Pods, s.key))
}

func (s *state) unplaced(pod *corev1.Pod) *messages.Reason {
	var gates []string
	for _, g := range pod.Spec.SchedulingGates {
		gates = append(gates, g.Name)
	}
	switch {
	case len(gates) > 0:
		r := why.Stuck("is Pending: its scheduling gates must be removed first (%s)", strings.Join(gates, ", "))
		return why.Since(r, pod.CreationTimestamp.Time, time.Time{})
	case pod.Spec.SchedulerName != corev1.DefaultSchedulerName:
		r := why.Stuck("is Pending: its scheduler %q has not scheduled it", pod.Spec.SchedulerName)
		return why.Since(r, pod.CreationTimestamp.Time, time.Time{})
	}
	return why.Actor(why.Scheduler, s.key)
}

// outOfSight is what becomes of a pod whose machine says nothing.
func (s *state) outOfSight(pod *corev1.Pod, node *corev1.Node, now time.Time) *messages.Reason {
	about := why.Object(api.KeyOf(node))
	gone, off := gaveUp(node)
	if gone && !off && api.AtMostOnce(pod) && node.Annotations[liveness.LeaseEnded] == "" {
		return why.For(why.Waiting("may still be running on node %s, which is unreachable: it is not replaced until the node's lease has expired", node.Name), about)
	}
	if has := s.exclusiveUse(pod); gone && !off && has != "" {
		causes := []*messages.Reason{about}
		for _, claim := range s.localClaims(pod) { // their explanations describe how to fail over
			causes = append(causes, why.Object(claim))
		}
		return why.For(why.Stuck("may still be running on node %s, which is unreachable, and no second pod may use %s: wait for the node, or %s", node.Name, has, liveness.Fencing(node.Name)), causes...)
	}
	var since, given time.Time
	left := forever
	for _, t := range node.Spec.Taints {
		if t.Effect != corev1.TaintEffectNoExecute {
			continue
		}
		seen, ok := s.taints[t.Key+"="+t.Value]
		if may := tolerated(pod, t, s.patience); ok && may != forever {
			left = min(left, max(may-now.Sub(seen), 0))
		}
	}
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady {
			since = c.LastTransitionTime.Time
		}
	}
	if left != forever {
		given = now.Add(left)
	}
	return why.For(why.Since(why.Stuck("is on node %s, which is unreachable", node.Name), since, given), about)
}

func ended(pod *corev1.Pod) *messages.Reason {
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
	return why.Since(r, at, time.Time{})
}
