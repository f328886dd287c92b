package pods

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// forever is longer than any toleration.
const forever = time.Duration(1<<63 - 1)

// jobToleration is the toleration that Kubernetes adds to every pod for a node that is
// unreachable or not ready.
const jobToleration = 300 * time.Second

// gaveUp tells whether nothing more is expected of a machine: it is silent for
// sure, or it is silent and the operator says that it is off
// (https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#non-graceful-node-shutdown).
func gaveUp(n *corev1.Node) (lost, off bool) {
	for _, t := range n.Spec.Taints {
		if t.Effect != corev1.TaintEffectNoExecute {
			continue
		}
		lost = lost || t.Key == corev1.TaintNodeUnreachable
		off = off || t.Key == corev1.TaintNodeOutOfService && unknown(n)
	}
	return lost || off, off
}

// unknown tells whether nobody knows how the machine fares.
func unknown(n *corev1.Node) bool {
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			return c.Status == corev1.ConditionUnknown
		}
	}
	return false
}

// tolerated is how long a pod stays on a node with a taint. What counts is the
// shortest toleration among those that fit, as in Kubernetes; where none does,
// the cluster's default for machines that cannot be reached or are not ready.
func tolerated(pod *corev1.Pod, t corev1.Taint, p liveness.Patience) time.Duration {
	found, shortest := false, forever
	for i := range pod.Spec.Tolerations {
		have := &pod.Spec.Tolerations[i]
		if !have.ToleratesTaint(klog.Background(), &t, false) {
			continue
		}
		found = true
		if have.TolerationSeconds != nil {
			shortest = min(shortest, time.Duration(max(*have.TolerationSeconds, 0))*time.Second)
		}
	}
	switch {
	case found:
		return shortest
	case t.Key == corev1.TaintNodeUnreachable:
		return max(p.Unreachable, minToleration(pod))
	case t.Key == corev1.TaintNodeNotReady && metav1.GetControllerOf(pod) == nil:
		return forever // it would be nowhere else, and this machine lives
	case t.Key == corev1.TaintNodeNotReady:
		return max(p.NotReady, minToleration(pod))
	}
	return 0
}

// minToleration is the lower bound of a pod's default toleration. Replacing a Job's pod
// repeats its work, so it waits out short outages. An at-most-once pod does not wait: its
// node kills it when the lease expires.
func minToleration(pod *corev1.Pod) time.Duration {
	owner := metav1.GetControllerOf(pod)
	if owner == nil || owner.APIVersion != "batch/v1" || owner.Kind != "Job" || api.AtMostOnce(pod) || api.Ended(pod.Status.Phase) {
		return 0
	}
	return jobToleration
}

// stays is how long the pod may stay where it is: forever if nothing speaks
// against it.
func (s *state) stays(pod *corev1.Pod, node *corev1.Node, now time.Time) time.Duration {
	left := forever
	seen := map[string]time.Time{}
	for _, t := range node.Spec.Taints {
		if t.Effect != corev1.TaintEffectNoExecute {
			continue
		}
		name := t.Key + "=" + t.Value
		since, ok := s.taints[name]
		if !ok {
			since = now // by this machine's own clock: who wrote the taint may have had another
		}
		seen[name] = since
		if may := s.toleration(pod, t); may != forever {
			left = min(left, max(may-now.Sub(since), 0))
		}
	}
	s.taints = seen
	return left
}

// evict decides about a pod whose node is there.
func (s *state) evict(pod *corev1.Pod, node *corev1.Node, version uint64, now time.Time) reconcile.Decision {
	left := s.stays(pod, node, now)
	if api.Ended(pod.Status.Phase) {
		if gone, _ := gaveUp(node); !gone || pod.DeletionTimestamp == nil || left > 0 {
			return reconcile.Decision{}
		}
	}
	if d, ok := s.silence(pod, node, version, now); ok {
		return d
	}
	if left == forever {
		return reconcile.Decision{}
	}
	if left > 0 {
		return reconcile.Decision{Again: left}
	}
	gone, off := gaveUp(node)
	switch {
	case gone && api.AtMostOnce(pod) && !off && node.Annotations[liveness.LeaseEnded] == "":
		return reconcile.Decision{} // it may still run there; that annotation brings us back
	case gone && !off && !api.Ended(pod.Status.Phase) && s.exclusiveUse(pod) != "":
		return reconcile.Decision{}
	case gone:
		return s.abandon(pod, version, fmt.Sprintf("Node %s which was running pod %s is unresponsive", pod.Spec.NodeName, pod.Name), now)
	case pod.DeletionTimestamp != nil:
		return reconcile.Decision{} // the machine sees to it
	}
	told := pod.DeepCopy() // a Job's podFailurePolicy goes by this
	others := slices.DeleteFunc(told.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.DisruptionTarget })
	told.Status.Conditions = slices.Concat(others, []corev1.PodCondition{{
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: "DeletionByTaintManager",
		Message:            "The pod's node has a NoExecute taint",
		ObservedGeneration: pod.Generation, LastTransitionTime: metav1.NewTime(now.Truncate(time.Second)),
	}})
	return reconcile.Decision{Changes: []command.Change{
		command.BeginDelete(told, now),
		command.Event(pod, reconcile.Lookup(s.hub), "taint-eviction-controller", "", corev1.EventTypeNormal, "TaintManagerEviction", "Marking for deletion Pod "+pod.Namespace+"/"+pod.Name, now),
	}}
}

// silence says of a pod on a machine that is silent that it is not ready, so
// that services lead nobody there: once for each silence. What the machine says
// after that counts.
func (s *state) silence(pod *corev1.Pod, node *corev1.Node, version uint64, now time.Time) (reconcile.Decision, bool) {
	var since metav1.Time
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown {
			since = c.LastTransitionTime
		}
	}
	if since.IsZero() || s.marked.Equal(&since) {
		return reconcile.Decision{}, false
	}
	s.marked = since
	marked := pod.DeepCopy()
	for i := range marked.Status.Conditions {
		if c := &marked.Status.Conditions[i]; c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue {
			c.Status, c.Reason, c.LastTransitionTime = corev1.ConditionFalse, api.ReasonNodeSilent, metav1.NewTime(now.Truncate(time.Second))
			return reconcile.Decision{Changes: []command.Change{
				{Op: command.Status, Key: s.key, Object: marked, UID: pod.UID, Version: version},
				command.Event(pod, reconcile.Lookup(s.hub), "node-controller", "", corev1.EventTypeWarning, "NodeNotReady", "Node is not ready", now),
			}}, true
		}
	}
	return reconcile.Decision{}, false
}

// abandon ends a pod without its machine: what a controller keeps is replaced
// once it is gone, a bare pod has failed and is never moved.
func (s *state) abandon(pod *corev1.Pod, version uint64, why string, now time.Time) reconcile.Decision {
	switch {
	case pod.DeletionTimestamp != nil || metav1.GetControllerOf(pod) != nil:
		if len(pod.Finalizers) > 0 && pod.DeletionTimestamp != nil {
			return reconcile.Decision{}
		}
		return reconcile.Decision{Changes: []command.Change{
			{Op: command.Delete, Key: s.key, UID: pod.UID, Version: version},
			command.Event(pod, reconcile.Lookup(s.hub), "pod-garbage-collector-controller", "", corev1.EventTypeWarning, api.ReasonNodeLost, why, now),
		}}
	case !api.Ended(pod.Status.Phase):
		failed := pod.DeepCopy()
		failed.Status.Phase = corev1.PodFailed
		failed.Status.Reason, failed.Status.Message = api.ReasonNodeLost, why
		for i := range failed.Status.Conditions {
			if c := &failed.Status.Conditions[i]; c.Type == corev1.PodReady || c.Type == corev1.ContainersReady {
				c.Status, c.Reason, c.LastTransitionTime = corev1.ConditionFalse, api.ReasonNodeLost, metav1.NewTime(now.Truncate(time.Second))
			}
		}
		return reconcile.Decision{Changes: []command.Change{
			{Op: command.Status, Key: s.key, Object: failed, UID: pod.UID, Version: version},
			command.Event(pod, reconcile.Lookup(s.hub), "pod-garbage-collector-controller", "", corev1.EventTypeWarning, api.ReasonNodeLost, why, now),
		}}
	}
	return reconcile.Decision{}
}
