package nodecondition

import corev1 "k8s.io/api/core/v1"

// Stopping is the condition of a node whose agent stops all pods and then exits, in a host shutdown or for
// "troupe down". Its reason is a [StopStage]. The next agent removes it.
const Stopping corev1.NodeConditionType = "Stopping"

// StopStage is the progress of a node's planned stop.
type StopStage string

// The stages, in order.
const (
	NotStopping  StopStage = ""
	StoppingPods StopStage = "StoppingPods"
	PodsStopped  StopStage = "PodsStopped" // no container runs
)

// StopStageOf returns the stage that n has reported last. n may be nil.
func StopStageOf(n *corev1.Node) StopStage {
	if n != nil {
		for _, c := range n.Status.Conditions {
			if c.Type == Stopping && c.Status == corev1.ConditionTrue {
				return StopStage(c.Reason)
			}
		}
	}
	return NotStopping
}
