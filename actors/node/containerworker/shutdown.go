package containerworker

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Many programs exit with 0 on their stop signal. If a node's shutdown sends that signal, such an exit must not
// complete the pod, or a Job would count as done. The worker therefore reports the exit as a failure, after which the
// pod's restart policy or its controller runs the work again. The checkpoint tells the next agent.

// markInterrupted records that a shutdown stops the container, if the exit code 0 would finish it.
func (s *state) markInterrupted() {
	finishesOnSuccess := s.role == pod.Main && !pod.Restarts(s.pod, s.spec, 0)
	if finishesOnSuccess && s.phase.mayBeRunning() && !s.hasExited() {
		s.termination.interrupted = true
	}
}

// hasExited reports whether the current container was observed to have exited.
func (s *state) hasExited() bool {
	return s.observed.ID == s.id() && s.observed.State == container.Exited
}

// reportsInterruption reports whether old, the last reported status, has the interruption of the container id.
func reportsInterruption(old *corev1.ContainerStatus, id string) bool {
	isInterruption := func(t *corev1.ContainerStateTerminated) bool {
		return isExitOf(t, id) && t.Reason == pod.ReasonInterrupted
	}
	return old != nil && (isInterruption(old.State.Terminated) || isInterruption(old.LastTerminationState.Terminated))
}
