package api

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// Reasons that the control plane gives in a pod's status.
const (
	// ReasonNodeLost is that of a pod that failed because its machine is gone or
	// silent. A machine that is back stops what has it.
	ReasonNodeLost = "NodeLost"
	// ReasonNodeSilent is that of a Ready condition which is false because nothing
	// is heard of the machine. The machine that is back says what is so.
	ReasonNodeSilent = "NodeNotReady"
)

// AtMostOnceAnnotation, with the value "true", lets a pod be replaced only when
// it certainly runs no more.
const AtMostOnceAnnotation = "troupe.sh/at-most-once"

// AtMostOnce tells whether a pod may run on one machine alone at any moment: its
// machine needs a lease to run it, and its replacement waits until that has run
// out.
func AtMostOnce(p *corev1.Pod) bool { return p.Annotations[AtMostOnceAnnotation] == "true" }

// MayFollow returns an error if the status of is cannot replace that of was. A pod's terminal
// phase is final, even if a node or a restarted pod worker reports from an older status.
func MayFollow(was, is Object) error {
	before, ok := was.(*corev1.Pod)
	after, same := is.(*corev1.Pod)
	if !ok || !same || !Ended(before.Status.Phase) || after.Status.Phase == before.Status.Phase {
		return nil
	}
	return fmt.Errorf("the pod is %s (%s) and cannot become %s", before.Status.Phase, before.Status.Reason, after.Status.Phase)
}

// Ended tells whether a pod in that phase has ended for good.
func Ended(p corev1.PodPhase) bool { return p == corev1.PodSucceeded || p == corev1.PodFailed }
