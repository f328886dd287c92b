package containerworker

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file keeps an app container stopped while its pod stays on the node, as Docker can. Kubernetes has no such
// state, so the phase stoppedInPlace is reported as waiting, with the reason [dockercompat.StoppedReason].
//
//	The container stops when                               It starts again when
//	the pod gets [dockercompat.StoppedAnnotation]          the annotation is removed
//	it exits with 0 under [dockercompat.RestartOnFailure]  a restart is requested, or its image changes

// hold records how the container entered the phase stoppedInPlace, which decides how it leaves.
type hold struct {
	requested bool // the pod has StoppedAnnotation, whose removal starts the container
	afterExit bool // state.attempt has run, so the next start is another attempt
	reported  bool // a previous worker has reported the adopted container as stopped
}

// stopRequested reports whether StoppedAnnotation applies. Init containers, sidecars and ephemeral containers ignore it.
func (s *state) stopRequested() bool {
	return s.role == pod.Main && dockercompat.StopRequested(s.pod.Annotations)
}

// staysStopped reports whether the exit t, which is being handled, leads to the phase stoppedInPlace.
func (s *state) staysStopped(t *corev1.ContainerStateTerminated) bool {
	if s.role != pod.Main || s.termination.goal == stopPermanently {
		return false
	}
	// This worker stopped the container, or a previous worker was about to restart it. Otherwise it exited by itself.
	interrupted := s.termination.goal != keepRunning || s.restarts.decided
	policyRestarts := pod.Restarts(s.pod, s.spec, t.ExitCode)
	if s.stopRequested() {
		// A container that has finished by itself, and would not restart anyway, ends as usual.
		return interrupted || policyRestarts || s.hold.reported
	}
	onlyOnFailure := s.pod.Annotations[dockercompat.RestartAnnotation] == dockercompat.RestartOnFailure
	if !onlyOnFailure || interrupted || s.restartRequested() {
		return false
	}
	// Exit code 0 means "finished" only if a worker saw the exit. An app also exits with 0 when the host shuts down,
	// and must then start again after the reboot.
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

// reviseStopped handles a pod update in the phase stoppedInPlace. Nothing starts the container while the pod has
// StoppedAnnotation.
func (s *state) reviseStopped(imageChanged bool) []effect {
	// hold.requested is from before the update here, and from after it below.
	mustStart := s.hold.requested || s.restartRequested() || imageChanged
	s.hold.requested = s.stopRequested()
	switch {
	case s.hold.requested || !mustStart:
		return []effect{reportStatus{}} // its resources may have changed
	case s.hold.afterExit:
		return s.startOnRequest()
	}
	s.setPhase(waiting) // the attempt has not run yet, so it keeps its number
	s.markWaiting(pod.ReasonCreating, "")
	return append([]effect{reportStatus{}}, s.retry(s.epoch)...)
}
