package containerworker

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file keeps a container stopped while its pod stays on the node. The cause is
// [dockercompat.StoppedAnnotation], or a successful exit under [dockercompat.RestartOnFailure].

// hold describes the phase stoppedInPlace.
type hold struct {
	requested bool // removing the annotation starts the container
	afterExit bool // state.attempt has run, so the next start is another attempt
	reported  bool // a previous worker has reported the adopted container as stopped
}

func (s *state) stopRequested() bool {
	return s.role == pod.Main && dockercompat.StopRequested(s.pod.Annotations)
}

// staysStopped reports whether the exit t, which is being handled, leads to the phase stoppedInPlace.
func (s *state) staysStopped(t *corev1.ContainerStateTerminated) bool {
	if s.role != pod.Main || s.termination.goal == stopPermanently {
		return false
	}
	interrupted := s.termination.goal != keepRunning || s.restarts.decided
	policyRestarts := pod.Restarts(s.pod, s.spec, t.ExitCode)
	if s.stopRequested() {
		return interrupted || policyRestarts || s.hold.reported
	}
	onlyOnFailure := s.pod.Annotations[dockercompat.RestartAnnotation] == dockercompat.RestartOnFailure
	if !onlyOnFailure || interrupted || s.restartRequested() {
		return false
	}
	// An exit that no worker has seen can be a server's response to the host's shutdown.
	witnessed := s.phase.isRunning() || s.hold.reported
	return completed(t) && policyRestarts && witnessed
}

// holdStopped enters the phase stoppedInPlace. The exit appears only as the last state, so that the pod does not finish.
func (s *state) holdStopped() []effect {
	s.hold = hold{requested: s.stopRequested(), afterExit: s.phase != waiting}
	s.setPhase(stoppedInPlace)
	s.markWaiting(dockercompat.StoppedReason, "")
	return []effect{reportStatus{}}
}

// reviseStopped handles a pod update in the phase stoppedInPlace.
func (s *state) reviseStopped(imageChanged bool) []effect {
	mustStart := s.hold.requested || s.restartRequested() || imageChanged
	s.hold.requested = s.stopRequested()
	switch {
	case s.hold.requested || !mustStart:
		return []effect{reportStatus{}} // its resources may have changed
	case s.hold.afterExit:
		return s.startOnRequest()
	}
	s.setPhase(waiting)
	s.markWaiting(pod.ReasonCreating, "")
	return append([]effect{reportStatus{}}, s.retry(s.epoch)...)
}
