package containerworker

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const showFailureFor = 2 * time.Second // before the status changes to the resulting back-off

// setIdentity sets the status fields that identify the current container.
func (s *state) setIdentity() {
	s.status.ContainerID = pod.FullID(s.observed.ID)
	s.status.RestartCount = int32(s.observed.Attempt)
	if name, err := container.ImageName(s.observed.Image); err == nil {
		s.status.Image = name
	}
	s.status.ImageID = s.observed.ImageRef
	if s.observed.StopSignal != 0 { // zero if it failed to start
		name := pod.SignalName(s.observed.StopSignal)
		s.status.StopSignal = &name
	}
	s.status.Resources = &corev1.ResourceRequirements{} // buildReport fills them in from now on
}

// markRunning sets the status to Running.
func (s *state) markRunning() {
	s.restarts.replacesUnhealthy = false
	s.status.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: pod.Time(s.observed.StartedAt)}}
	s.resetReadiness()
}

// markNotStarted clears the status's started and ready flags.
func (s *state) markNotStarted() { s.setReadiness(false, false) }

// resetReadiness sets the flags of a container that has not been probed yet. Without probes, it is started and
// ready.
func (s *state) resetReadiness() {
	s.setReadiness(s.spec.StartupProbe == nil, !s.hasProbe(pod.Readiness))
}

// setReadiness sets the started and ready flags. An init container is ready once it has succeeded. An ephemeral
// container has neither flag.
func (s *state) setReadiness(started, ready bool) {
	if s.role == pod.Ephemeral {
		return
	}
	s.status.Started = &started
	s.status.Ready = started && ready
	if s.role == pod.Init {
		s.status.Ready = completed(s.status.State.Terminated)
	}
}

func completed(t *corev1.ContainerStateTerminated) bool { return t != nil && t.ExitCode == 0 }

// restoreReadiness keeps an adopted container's last reported flags until its probes have results.
func (s *state) restoreReadiness(old *corev1.ContainerStatus) {
	if s.role == pod.Ephemeral || !s.wasRunning(old) {
		return
	}
	reportedStarted := old.Started != nil && *old.Started
	started := *s.status.Started || reportedStarted
	s.setReadiness(started, !s.hasProbe(pod.Readiness) || old.Ready)
}

// wasRunning reports whether old shows the current container as running.
func (s *state) wasRunning(old *corev1.ContainerStatus) bool {
	return old != nil && old.ContainerID == s.status.ContainerID && old.State.Running != nil
}

// saveLastTermination copies a Terminated state to lastState.
func (s *state) saveLastTermination() {
	if t := s.status.State.Terminated; t != nil {
		s.status.LastTerminationState.Terminated = t
	}
}

// markWaiting sets the status to Waiting.
func (s *state) markWaiting(reason, message string) {
	s.saveLastTermination()
	s.status.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	s.markNotStarted()
}

// showBackOff runs showFailureFor after a failure, such as ErrImagePull, and replaces it in the status with the
// resulting back-off, such as ImagePullBackOff. epoch is from when the timer was set, and is outdated if the
// container has changed its phase since.
func (s *state) showBackOff(epoch uint64) []effect {
	if epoch != s.epoch || s.nextWaiting == nil {
		return nil
	}
	next := s.nextWaiting
	s.nextWaiting = nil
	s.markWaiting(next.Reason, next.Message)
	todo := []effect{reportStatus{}}
	if next.Reason == "ImagePullBackOff" {
		todo = append(todo,
			s.nextImage().event(corev1.EventTypeNormal, "BackOff", fmt.Sprintf("Back-off pulling image %q", s.nextImage().image)),
			containerEvent{corev1.EventTypeWarning, "Failed", "Error: ImagePullBackOff"})
	}
	return todo
}
