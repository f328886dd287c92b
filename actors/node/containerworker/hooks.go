package containerworker

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// hookFinished handles the result of the running hook.
func (s *state) hookFinished(m hooked, now time.Time) []effect {
	switch {
	case !s.awaitsHook(m.epoch):
		return nil
	case errors.Is(m.err, container.ErrGone): // not the hook's failure; the grace period limits the retries of preStop
		s.start.hookDelayed = true
		return []effect{
			containerEvent{corev1.EventTypeWarning, "HookDelayed", "The container runtime does not respond, so the lifecycle hook will be retried"},
			s.retryRuntime(hookDue{s.hookEpoch}),
		}
	case s.phase == starting:
		return s.postStartFinished(m.err, now)
	}
	return s.preStopFinished(m.err, now)
}

// awaitsHook reports whether the container still waits for the hook of an epoch.
func (s *state) awaitsHook(epoch uint64) bool {
	inPreStop := s.phase == running && s.termination.phase == preStopping
	return epoch == s.hookEpoch && (s.phase == starting || inPreStop)
}

// retryHook repeats a hook that the runtime could not run.
func (s *state) retryHook(epoch uint64) []effect {
	s.start.hookDelayed = false
	switch {
	case !s.awaitsHook(epoch):
		return nil
	case s.phase == starting:
		return []effect{hook{s.spec.Lifecycle.PostStart, epoch}}
	}
	return []effect{hook{s.spec.Lifecycle.PreStop, epoch}}
}

// postStart starts the postStart hook. The container is not reported as running until it finishes.
func (s *state) postStart() []effect {
	s.phase = starting
	s.start.hookInterrupted = false
	s.markWaiting(pod.ReasonCreating, "")
	s.hookEpoch++
	return []effect{reportStatus{}, hook{s.spec.Lifecycle.PostStart, s.hookEpoch}}
}

func (s *state) hasPostStart() bool {
	return s.spec.Lifecycle != nil && s.spec.Lifecycle.PostStart != nil
}

func postStartError(message string) *corev1.ContainerStateWaiting {
	return &corev1.ContainerStateWaiting{Reason: "PostStartHookError", Message: message}
}

// postStartFinished reports the container as running. If the hook failed, it stops the container instead, which
// therefore gets no traffic and does not let later containers start.
func (s *state) postStartFinished(err error, now time.Time) []effect {
	s.phase = running
	if err == nil {
		s.markRunning()
	}
	if err == nil || s.termination.goal != keepRunning { // termination may be what made the hook fail
		todo := []effect{reportStatus{}}
		todo = append(todo, s.restartIfChanged(now)...)
		return append(todo, s.resize(now)...)
	}
	s.termination.hookFailure = postStartError(err.Error())
	// The error can contain secrets, so the Event omits it.
	todo := []effect{containerEvent{corev1.EventTypeWarning, "FailedPostStartHook", "PostStartHook failed"}, reportStatus{}}
	return append(todo, s.stopForRestart(stopUnhealthy, pod.Grace(s.pod), now, probetext.KilledByHook)...)
}

// preStop starts the preStop hook, which cancels a running postStart hook.
func (s *state) preStop(handler *corev1.LifecycleHandler) []effect {
	if s.phase == starting {
		s.phase = running
	}
	s.termination.phase, s.termination.preStopStarted = preStopping, true
	s.hookEpoch++
	return []effect{hook{handler, s.hookEpoch}, reportStatus{}}
}

// preStopFinished sends the stop signal after the preStop hook.
func (s *state) preStopFinished(err error, now time.Time) []effect {
	s.termination.phase = unsignaled
	var todo []effect
	if err != nil {
		todo = append(todo, containerEvent{corev1.EventTypeWarning, "FailedPreStopHook", "PreStopHook failed"})
	}
	if least := now.Add(minGrace); s.termination.killAt.Before(least) {
		s.termination.setDeadline(least)
	}
	return append(todo, s.signal(now)...)
}

// target identifies the running container for a hook.
func (s *state) target() pod.Target {
	return pod.Target{ID: s.id(), Addr: pod.AddrOf(s.pod, s.machine, s.sandbox.addr), Pod: s.pod, Container: s.spec}
}
