package containerworker

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// hookFinished handles the result of the running hook.
func (s *state) hooked(m hooked, now time.Time) []effect {
	switch {
	case m.turn != s.hooks || !s.phase.up():
		return nil
	case s.phase == starting:
		return s.postStarted(m.err, now)
	case s.ending.phase == preStopping:
		return s.preStopped(m.err, now)
	}
	return nil
}

// postStart starts the postStart hook. The container is not reported as running until it finishes.
func (s *state) postStart() []effect {
	s.phase, s.start.hookInterrupted = starting, false
	s.explain(pod.ReasonCreating, "")
	s.hooks++
	return []effect{report{}, hook{s.spec.Lifecycle.PostStart, s.hooks}}
}

func (s *state) hasPostStart() bool {
	return s.spec.Lifecycle != nil && s.spec.Lifecycle.PostStart != nil
}

func postStartError(message string) *corev1.ContainerStateWaiting {
	return &corev1.ContainerStateWaiting{Reason: "PostStartHookError", Message: message}
}

// postStartFinished reports the container as running, and stops it if the hook failed.
func (s *state) postStarted(err error, now time.Time) []effect {
	s.phase = running
	s.runs()
	if err == nil || s.ending.goal != keep { // termination may be what made the hook fail
		return append(append([]effect{report{}}, s.changed(now)...), s.resize(now)...)
	}
	s.ending.mishap = postStartError(err.Error())
	// The error can contain secrets, so the Event omits it.
	todo := []effect{note{corev1.EventTypeWarning, "FailedPostStartHook", "PostStartHook failed"}, report{}}
	return append(todo, s.quit(heal, pod.Grace(s.pod), now, "FailedPostStartHook")...)
}

// preStop starts the preStop hook, which cancels a running postStart hook.
func (s *state) preStop(handler *corev1.LifecycleHandler) []effect {
	if s.phase == starting {
		s.phase = running
	}
	s.ending.phase, s.ending.hooked = preStopping, true
	s.hooks++
	return []effect{hook{handler, s.hooks}, report{}}
}

// preStopFinished sends the stop signal after the preStop hook.
func (s *state) preStopped(err error, now time.Time) []effect {
	s.ending.phase = unsignaled
	var todo []effect
	if err != nil {
		todo = append(todo, note{corev1.EventTypeWarning, "FailedPreStopHook", "PreStopHook failed"})
	}
	if least := now.Add(lastGrace); s.ending.killAt.Before(least) {
		s.ending.kill(least)
	}
	return append(todo, s.signal(now)...)
}

// target identifies the running container for a hook.
func (s *state) target() pod.Target {
	return pod.Target{ID: s.id(), Addr: pod.AddrOf(s.pod, s.machine, s.sandbox.addr), Pod: s.pod, Container: s.spec}
}
