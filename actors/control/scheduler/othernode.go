package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// OtherNode returns a function that finds the best other node for a second copy of a pod, or "" if no ready node
// fits without preemption. Each call builds a private copy of the scheduler's state.
func OtherNode(hub *journal.Hub) func(*corev1.Pod) string {
	return func(pod *corev1.Pod) string {
		if len(hub.List("nodes", "")) < 2 {
			return ""
		}
		s := &state{hub: hub}
		s.Reset()
		cycle := s.newCycleState(replacementOf(pod))
		fits := slices.DeleteFunc(slices.Clone(s.sortedNodes), func(ni *nodeInfo) bool {
			usable := ni.node != nil && !ni.node.Spec.Unschedulable && nodecondition.IsReady(ni.node)
			return !usable || ni.name == pod.Spec.NodeName || len(s.filterWithNominated(ni, cycle)) > 0
		})
		if len(fits) == 0 {
			return ""
		}
		return s.selectNode(cycle, fits).name
	}
}
