package containerworker

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// importStatus returns a copy of a reported status with the runtime's container IDs (UID.NAME.ATTEMPT), which the
// worker uses internally. A pod's status has 64 hexadecimal digits instead, the only form that log shippers accept.
// Earlier releases reported the runtime's IDs, and s.legacyIDs collects any of those.
func (s *state) importStatus(old *corev1.ContainerStatus) *corev1.ContainerStatus {
	if old == nil {
		return nil
	}
	status := old.DeepCopy()
	for _, id := range containerIDs(status) {
		internal := pod.FullID(pod.RuntimeID(s.pod.UID, s.spec.Name, *id))
		if internal == *id {
			s.legacyIDs = append(s.legacyIDs, internal)
		}
		*id = internal
	}
	return status
}

// exportStatus returns the status to report, with [pod.HexID]s. A container of an earlier release
// keeps its ID, because clients take a new ID for a restart.
func (s *state) exportStatus() corev1.ContainerStatus {
	status := s.status.DeepCopy()
	for _, id := range containerIDs(status) {
		if !slices.Contains(s.legacyIDs, *id) {
			_, runtimeID, _ := strings.Cut(*id, "://")
			*id = pod.FullID(pod.HexID(runtimeID))
		}
	}
	return *status
}

// containerIDs returns the fields of status that hold a container ID.
func containerIDs(status *corev1.ContainerStatus) []*string {
	ids := []*string{&status.ContainerID}
	for _, t := range []*corev1.ContainerStateTerminated{status.State.Terminated, status.LastTerminationState.Terminated} {
		if t != nil {
			ids = append(ids, &t.ContainerID)
		}
	}
	return slices.DeleteFunc(ids, func(id *string) bool { return *id == "" })
}
