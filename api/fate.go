package api

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// Reasons that the control plane gives in a pod's status.
const (
	// ReasonNodeLost marks a pod that failed because its node was deleted or is unreachable. If the node returns, it
	// stops such pods.
	ReasonNodeLost = "NodeLost"
	// ReasonNodeSilent marks a Ready condition that is false because the node is unreachable. If the node returns, it
	// reports the actual status.
	ReasonNodeSilent = "NodeNotReady"
)

// AtMostOnceAnnotation, if "true", lets a pod be replaced only once it has certainly stopped.
const AtMostOnceAnnotation = "troupe.sh/at-most-once"

// AtMostOnce reports whether a pod must never run on two nodes at the same time. Its node needs a lease to run it,
// and its replacement waits for that lease to expire.
func AtMostOnce(p *corev1.Pod) bool { return p.Annotations[AtMostOnceAnnotation] == "true" }

// MayFollow returns an error if the status of updated cannot replace that of old. A pod's terminal phase is final,
// even if a node or a restarted pod worker reports from an older status.
func MayFollow(old, updated Object) error {
	before, ok := old.(*corev1.Pod)
	after, isPod := updated.(*corev1.Pod)
	if !ok || !isPod || !Ended(before.Status.Phase) || after.Status.Phase == before.Status.Phase {
		return nil
	}
	return fmt.Errorf("the pod is %s (%s) and cannot become %s", before.Status.Phase, before.Status.Reason, after.Status.Phase)
}

// Ended reports whether p is a terminal phase.
func Ended(p corev1.PodPhase) bool { return p == corev1.PodSucceeded || p == corev1.PodFailed }
