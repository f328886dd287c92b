package rollouts

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// earlierExits counts a container's exits up to the last reboot of its node, by pod and container. A status shows
// only the last exit, so a leader that took over after a later crash counts the earlier ones too.
type earlierExits map[types.UID]map[string]int32

// countEarlierExits returns the counts for the updated pods, given those of the previous pass.
func (s *reconcilePass) countEarlierExits(previous earlierExits) earlierExits {
	counts := earlierExits{}
	for _, pod := range s.updatedPods {
		byContainer := previous[pod.UID]
		for _, c := range trial.Statuses(pod) {
			if exits := trial.ExitsOf(pod, c); exits.Last != nil && s.precedesReboot(pod, exits) {
				if byContainer == nil {
					byContainer = map[string]int32{}
				}
				byContainer[c.Name] = exits.Count
			}
		}
		if byContainer != nil {
			counts[pod.UID] = byContainer
		}
	}
	return counts
}

// precedesReboot reports whether the node of pod has gone down with or since a container's last exit. After a
// graceful shutdown that exit looks like a crash, and only the node's Ready condition shows the reboot.
func (s *reconcilePass) precedesReboot(pod *corev1.Pod, exits trial.Exits) bool {
	if exits.Rebooted || shutdown.Affects(pod) {
		return true
	}
	node := journal.MustGet[*corev1.Node](s.hub, "", pod.Spec.NodeName)
	if node == nil {
		return false
	}
	if !nodecondition.IsReady(node) {
		return true
	}
	exited, readySince := exits.Last.FinishedAt.Time, nodecondition.Ready(node).LastTransitionTime.Time
	// A time in the future is from before a correction of the clock.
	return !exited.IsZero() && exited.Before(readySince) && !readySince.After(s.now)
}

// exitsOf is [trial.ExitsOf] without the exits up to the last reboot.
func (e earlierExits) exitsOf(pod *corev1.Pod, c corev1.ContainerStatus) trial.Exits {
	exits := trial.ExitsOf(pod, c)
	exits.Count -= e[pod.UID][c.Name]
	return exits
}
