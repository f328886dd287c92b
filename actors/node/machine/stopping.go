package machine

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/api/nodecondition"
)

var stopMessages = map[nodecondition.StopStage]string{
	nodecondition.StoppingPods: "the agent is stopping all pods, and then exits",
	nodecondition.PodsStopped:  "the agent has stopped all pods",
}

// recordStop reports whether r, which the agent repeats, has changed the state.
func (s *state) recordStop(r shutdown.Request) bool {
	stage := nodecondition.StoppingPods
	if r.Finished {
		stage = nodecondition.PodsStopped
	}
	changed := stage != s.stopStage
	s.stopStage = stage
	s.shuttingDown = r.Grace == 0 // "troupe down" leaves the node Ready, so that its pods are not evicted
	return changed
}

// setStopCondition tells the leader that the node's pods stop by plan, so that it updates their volumes' standby copies.
func (s *state) setStopCondition(st *corev1.NodeStatus, now time.Time) {
	if s.stopStage == nodecondition.NotStopping {
		st.Conditions = slices.DeleteFunc(st.Conditions, func(c corev1.NodeCondition) bool { return c.Type == nodecondition.Stopping })
		return
	}
	setCondition(st, corev1.NodeCondition{
		Type: nodecondition.Stopping, Status: corev1.ConditionTrue, Reason: string(s.stopStage), Message: stopMessages[s.stopStage],
	}, now)
}
