package scheduler

import (
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/restore/displaced"
)

// updateDisplaced tracks the at-most-once pods that a restore is terminating. pod is nil after a deletion.
func (s *state) updateDisplaced(key api.Key, pod *corev1.Pod) {
	if displaced.MayBeRunning(pod) {
		s.displaced[key] = pod.Spec.NodeName
	} else {
		delete(s.displaced, key)
	}
}

// blockedByRestore returns why an at-most-once pod must wait after a restore, or "".
func (s *state) blockedByRestore(cycle *cycleState) string {
	atMostOnce := api.AtMostOnce(cycle.pod) || cycle.volumes != nil && cycle.volumes.atMostOnce
	if !atMostOnce {
		return ""
	}
	for _, key := range slices.SortedFunc(maps.Keys(s.displaced), api.Key.Compare) {
		if key.Namespace == cycle.pod.Namespace {
			return fmt.Sprintf("at-most-once pod %s from before the restore must stop on node %s first, which can take its whole termination grace period", key.Name, s.displaced[key])
		}
	}
	return ""
}
