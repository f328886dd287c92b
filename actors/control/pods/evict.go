package pods

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// decideOnNode marks a pod not ready if its node is unreachable, and evicts it when its toleration of the
// node's NoExecute taints expires. version is the pod's resourceVersion.
func (s *state) decideOnNode(pod *corev1.Pod, node *corev1.Node, version uint64, now time.Time) reconcile.Decision {
	if api.Ended(pod.Status.Phase) && pod.DeletionTimestamp == nil {
		return reconcile.Decision{}
	}
	left := s.timeUntilEviction(pod, node, now)
	if pod.DeletionTimestamp != nil && isOutOfService(node) {
		left = 0 // whatever the pod tolerates, the node will never confirm its deletion
	}
	changes, wait := s.markNotReady(pod, node, version, now)
	if left > 0 {
		wait = min(wait, left) // the toleration has not expired yet
	} else if changes == nil {
		changes = s.evict(pod, node, version, now)
	}
	if changes != nil || wait == forever {
		return reconcile.Decision{Changes: changes}
	}
	return reconcile.Decision{Again: wait}
}

// evict deletes a pod whose toleration has expired. The pod stays Terminating until its node
// confirms that it has stopped, unless that is known otherwise or does not matter.
func (s *state) evict(pod *corev1.Pod, node *corev1.Node, version uint64, now time.Time) []command.Change {
	switch {
	case isOutOfService(node), isFenced(pod, node), hasNoExecuteTaint(node, corev1.TaintNodeUnreachable) && s.needsNoConfirmation(pod, node):
		// The node's confirmation is not awaited if an administrator has declared the node powered off, or if the pod
		// is fenced: it is an at-most-once pod, which was killed when its node's lease expired.
		return s.abandon(pod, version, fmt.Sprintf("Node %s which was running pod %s is unresponsive", node.Name, pod.Name), now)
	case pod.DeletionTimestamp != nil:
		return nil
	}
	return []command.Change{
		s.beginEviction(withDisruption(pod, "DeletionByTaintManager", "The pod's node has a NoExecute taint", now), now),
		command.Event(pod, reconcile.Lookup(s.hub), "taint-eviction-controller", "", corev1.EventTypeNormal, "TaintManagerEviction", "Marking for deletion Pod "+pod.Namespace+"/"+pod.Name, now),
	}
}

// beginEviction deletes the pod gracefully. A grace period of zero removes a pod immediately, and so releases its
// attachments while it may still be running. A pod that depends on those gets one second instead.
func (s *state) beginEviction(pod *corev1.Pod, now time.Time) command.Change {
	if ptr.Deref(pod.Spec.TerminationGracePeriodSeconds, 0) == 0 && s.isGuardedByAttachment(pod) {
		terminating, _ := api.BeginDelete(pod, new(int64(1)), now)
		return command.Replace(pod, terminating)
	}
	return command.BeginDelete(pod, now)
}

// needsNoConfirmation reports whether the pod can be abandoned on an unreachable node. A bare pod
// that is abandoned keeps its object, so no second pod can take its name.
func (s *state) needsNoConfirmation(pod *corev1.Pod, node *corev1.Node) bool {
	// The pod does no more work if it has finished, is fenced, or has lost its volume to a failover.
	if s.isStopped(pod, node) {
		return true
	}
	// From here on, the pod may still be running. A replacement must not share what exclusiveUse names, such as a
	// single-node volume or a StatefulSet pod's name. A replica, however, can run beside its replacement.
	if api.AtMostOnce(pod) || s.exclusiveUse(pod) != "" {
		return false
	}
	keepsItsName := isBare(pod) && pod.DeletionTimestamp == nil
	return s.isReplica(pod) || keepsItsName
}

// abandon finishes a pod without its node. A pod that has a controller or is terminating is
// removed. A bare pod becomes Failed, and so does one that finalizers keep: a Job waits for that.
func (s *state) abandon(pod *corev1.Pod, version uint64, message string, now time.Time) []command.Change {
	event := command.Event(pod, reconcile.Lookup(s.hub), "pod-garbage-collector-controller", "", corev1.EventTypeWarning, api.ReasonNodeLost, message, now)
	terminating := pod.DeletionTimestamp != nil
	switch {
	case (terminating || !isBare(pod)) && len(pod.Finalizers) == 0:
		return []command.Change{{Op: command.Delete, Key: s.key, UID: pod.UID, Version: version}, event}
	case !terminating && !isBare(pod):
		return []command.Change{command.BeginDelete(withDisruption(pod, "DeletionByPodGC", message, now), now)}
	case api.Ended(pod.Status.Phase):
		return nil
	}
	failed := pod.DeepCopy()
	if !isDisrupted(pod) {
		failed = withDisruption(pod, "DeletionByPodGC", message, now)
	}
	failed.Status.Phase = corev1.PodFailed
	failed.Status.Reason = api.ReasonNodeLost
	failed.Status.Message = message
	for i := range failed.Status.Conditions {
		if c := &failed.Status.Conditions[i]; c.Type == corev1.PodReady || c.Type == corev1.ContainersReady {
			c.Status = corev1.ConditionFalse
			c.Reason = api.ReasonNodeLost
			c.LastTransitionTime = metav1.NewTime(now.Truncate(time.Second))
		}
	}
	return []command.Change{{Op: command.Status, Key: s.key, Object: failed, UID: pod.UID, Version: version}, event}
}

func isDisrupted(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue
	})
}

// withDisruption returns a copy of pod with the condition that a Job's podFailurePolicy matches.
func withDisruption(pod *corev1.Pod, reason, message string, now time.Time) *corev1.Pod {
	pod = pod.DeepCopy()
	others := slices.DeleteFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.DisruptionTarget })
	pod.Status.Conditions = append(others, corev1.PodCondition{
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: reason, Message: message,
		ObservedGeneration: pod.Generation, LastTransitionTime: metav1.NewTime(now.Truncate(time.Second)),
	})
	return pod
}
