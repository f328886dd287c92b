package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// OtherNode returns a function that finds the best other node for a second copy of a pod, or "" if no ready node
// fits without preemption. Each call builds a private copy of the scheduler's state.
func OtherNode(hub *journal.Hub) func(*corev1.Pod) string {
	return func(pod *corev1.Pod) string {
		node, _ := findOtherNode(hub, pod)
		return node
	}
}

// OtherNodeObstacles returns a function that says why [OtherNode] rejects nodes, in the words of a FailedScheduling
// Event. Its result is "" in a cluster of one node.
func OtherNodeObstacles(hub *journal.Hub) func(*corev1.Pod) string {
	return func(pod *corev1.Pod) string {
		_, rejected := findOtherNode(hub, pod)
		var parts []string
		for _, reason := range slices.Sorted(maps.Keys(rejected)) {
			parts = append(parts, fmt.Sprintf("%d %s", rejected[reason], reason))
		}
		return strings.Join(parts, ", ")
	}
}

// findOtherNode also counts the rejected nodes by reason.
func findOtherNode(hub *journal.Hub, pod *corev1.Pod) (node string, rejected map[string]int) {
	if len(hub.List("nodes", "")) < 2 {
		return "", nil
	}
	s := &state{hub: hub}
	s.Reset()
	cycle := s.newCycleState(replacementOf(pod))
	rejected = map[string]int{}
	var fits []*nodeInfo
	for _, ni := range s.sortedNodes {
		if ni.node == nil || ni.name == pod.Spec.NodeName {
			continue
		}
		if ni.node.Spec.Unschedulable || !nodecondition.IsReady(ni.node) {
			rejected["node(s) were cordoned or not ready"]++
		} else if ni.isCutOff() {
			rejected["node(s) were cut off from the pod network"]++
		} else if failures := s.filterWithNominated(ni, cycle); len(failures) > 0 {
			rejected[failures[0].String()]++
		} else {
			fits = append(fits, ni)
		}
	}
	if len(fits) == 0 {
		return "", rejected
	}
	return s.selectNode(cycle, fits).name, rejected
}
