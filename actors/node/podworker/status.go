package podworker

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// reportStatus computes the pod's status, and reports it if it has changed.
func (s *state) reportStatus(now time.Time) []effect {
	statuses := map[string]corev1.ContainerStatus{}
	restartsAfterProbe := false
	for _, part := range pod.Parts(s.pod) {
		switch c := s.children[part.Name]; {
		case c != nil && c.report != nil:
			statuses[part.Name] = c.report.Status
			restartsAfterProbe = restartsAfterProbe || c.report.Heals // the container failed a probe, and restarts whatever its exit code
		case c != nil && c.phase != notSpawned:
			return nil // wait for every worker's first report, so that an adopted pod's status does not flap
		default:
			awaitsInit := c != nil // registered, but not spawned yet
			statuses[part.Name] = s.idleStatus(part, awaitsInit)
		}
	}
	// Held keeps the phase from becoming terminal while a container may still run or devices are prepared. Ending means
	// that no further container is started, and Ended that all have stopped for good.
	status := pod.Status(pod.Facts{
		Pod: s.pod, Old: s.lastStatus, Machine: s.machine, Sandbox: s.sandbox.observed, Containers: statuses,
		Begun: s.initialized(), Held: s.mayBeRunning() || s.holdsDevices(), Heals: restartsAfterProbe, Failure: s.failure,
		Ending: s.phase == finishing || s.phase >= removing, Ended: s.phase >= removing, Now: now,
		Resizes: s.resizeConditions(), RestartingAll: s.phase == recreating && s.sandbox.restartAll,
	})
	if s.interrupted() {
		status = s.lastStatus.DeepCopy() // an exit code of 0 could complete the pod
	}
	s.markShutdown(status, now)
	// overwritten means that another writer changed the stored status, so even an equal status is sent again.
	if s.gone || !s.overwritten && equality.Semantic.DeepEqual(status, s.lastStatus) {
		return nil
	}
	s.lastStatus = status
	s.overwritten = false
	s.sentReport++
	return append([]effect{report{status, s.sentReport}}, s.armDeadline(now)...)
}

// idleStatus returns the last reported status of a container that has no worker. If the container waits for
// an init container it cannot be running, so a Running state becomes Terminated.
func (s *state) idleStatus(part pod.Part, awaitsInit bool) corev1.ContainerStatus {
	old := s.lastContainerStatus(part.Name)
	if old == nil {
		return pod.ContainerStatus(s.pod, part.Container, nil)
	}
	status := *old.DeepCopy()
	if r := status.State.Running; r != nil && awaitsInit {
		t := pod.Lost("", r.StartedAt.Time) // the state of a container whose exit was not observed
		t.ContainerID = status.ContainerID
		no := false
		status.State = corev1.ContainerState{Terminated: t}
		status.Ready, status.Started = false, &no
	}
	return status
}

// lastContainerStatus returns a container's last known status, or nil.
func (s *state) lastContainerStatus(name string) *corev1.ContainerStatus {
	if c := s.children[name]; c != nil && c.report != nil {
		return &c.report.Status
	}
	for _, statuses := range [][]corev1.ContainerStatus{s.lastStatus.InitContainerStatuses, s.lastStatus.ContainerStatuses, s.lastStatus.EphemeralContainerStatuses} {
		for i := range statuses {
			if statuses[i].Name == name {
				return &statuses[i]
			}
		}
	}
	return nil
}
