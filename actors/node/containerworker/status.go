package containerworker

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const shown = 2 * time.Second // how long a failure stands before the back-off it causes

// identify shows which container the status is of.
func (s *state) identify() {
	s.status.ContainerID = pod.FullID(s.fact.ID)
	s.status.RestartCount = int32(s.fact.Attempt)
	if name, err := container.ImageName(s.fact.Image); err == nil {
		s.status.Image = name
	}
	s.status.ImageID = s.fact.ImageRef
	if s.fact.StopSignal != 0 { // else it could not be started
		name := pod.SignalName(s.fact.StopSignal)
		s.status.StopSignal = &name
	}
	s.status.Resources = &corev1.ResourceRequirements{} // from now on view tells them
}

// runs shows that the container does.
func (s *state) runs() {
	s.restarts.heals = false
	s.status.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: pod.Time(s.fact.StartedAt)}}
	s.fit()
}

// unfit shows a container that does not run.
func (s *state) unfit() { s.set(false, false) }

// fit shows one that runs and was not asked anything yet: without a probe to
// say otherwise, it has started and is ready.
func (s *state) fit() { s.set(s.spec.StartupProbe == nil, s.spec.ReadinessProbe == nil) }

// set shows whether the container has started, and whether it is ready: an
// init container is when it has done its work, and an ephemeral one is neither.
func (s *state) set(started, ready bool) {
	if s.role == pod.Ephemeral {
		return
	}
	s.status.Started, s.status.Ready = &started, started && ready
	if s.role == pod.Init {
		s.status.Ready = completed(s.status.State.Terminated)
	}
}

func completed(t *corev1.ContainerStateTerminated) bool { return t != nil && t.ExitCode == 0 }

// remember shows what was last known of a container that ran on while its
// worker did not, until its probes say otherwise.
func (s *state) remember(old *corev1.ContainerStatus) {
	if s.role == pod.Ephemeral || !s.wasRunning(old) {
		return
	}
	started := *s.status.Started || old.Started != nil && *old.Started
	s.set(started, s.spec.ReadinessProbe == nil || old.Ready)
}

// wasRunning reports whether old shows the current container as running.
func (s *state) wasRunning(old *corev1.ContainerStatus) bool {
	return old != nil && old.ContainerID == s.status.ContainerID && old.State.Running != nil
}

// outlive keeps the end that is shown as that of the container before.
func (s *state) outlive() {
	if t := s.status.State.Terminated; t != nil {
		s.status.LastTerminationState.Terminated = t
	}
}

// explain says what the container waits for.
func (s *state) explain(reason, message string) {
	s.outlive()
	s.status.State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	s.unfit()
}

// settled shows the back-off that a failure caused.
func (s *state) settled(turn uint64) []effect {
	if turn != s.turn || s.next == nil {
		return nil
	}
	next := s.next
	s.next = nil
	s.explain(next.Reason, next.Message)
	todo := []effect{report{}}
	if next.Reason == "ImagePullBackOff" {
		todo = append(todo,
			s.want().note(corev1.EventTypeNormal, "BackOff", fmt.Sprintf("Back-off pulling image %q", s.want().image)),
			note{corev1.EventTypeWarning, "Failed", "Error: ImagePullBackOff"})
	}
	return todo
}
