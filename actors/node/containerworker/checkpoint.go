package containerworker

import (
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file builds and restores the checkpoint; see "Recovery" in doc.go.

// checkpoint is a [pod.ContainerCheckpoint] with a deadline instead of the remaining time, so that two
// can be compared.
type checkpoint struct {
	pod.ContainerCheckpoint
	killAt time.Time
}

// checkpoint returns what a restarted worker needs. It is zero, and so never written, for a container
// that has no postStart hook and is not restarted. If ok is false, the previous checkpoint stays valid.
func (s *state) checkpoint() (c checkpoint, ok bool) {
	if !s.needsCheckpoint() {
		return c, false
	}
	c.ContainerCheckpoint = pod.ContainerCheckpoint{
		Attempt: s.attempt, Streak: s.restarts.streak, ReplacesUnhealthy: s.restarts.replacesUnhealthy,
		PostStartPending: s.hasPostStart() && s.status.State.Running == nil, Interrupted: s.termination.interrupted,
	}
	switch {
	case s.termination.goal == restartWithNewSpec:
		c.Stop.Cause = pod.SpecChanged
		c.Stop.RequestedAt = s.termination.requestedAt
	case s.termination.goal == leaveSandbox && s.phase.isRunning():
		c.Stop.Cause = pod.SandboxLost
		if s.termination.forceRestart {
			c.Stop.Cause = pod.RestartingAll
		}
	case s.termination.goal != stopUnhealthy:
		return c, true // there is no stop to resume
	case s.termination.hookFailure != nil:
		c.Stop.Cause, c.Stop.HookError = pod.PostStartFailed, s.termination.hookFailure.Message
	default:
		c.Stop.Cause = pod.ProbeFailed
	}
	c.Stop.Message = s.termination.message
	c.Stop.Signaled = s.termination.phase == signalDelivered
	c.killAt = s.termination.killAt
	return c, true
}

// needsCheckpoint is false where a restarted worker reaches the same state by other means: it evaluates
// its container's exit again, and the pod worker repeats pod.Stop.
func (s *state) needsCheckpoint() bool {
	switch {
	case s.termination.goal == stopPermanently:
		return s.termination.interrupted // nothing repeats pod.Stop after a reboot
	case s.phase == waiting:
		// These exits drive the pod worker, which must see them again until the next container is created.
		restartsAll := s.observed.State == container.Exited && pod.RestartsAll(s.spec, int32(s.observed.ExitCode))
		return s.role != pod.Init && !restartsAll
	}
	return s.phase == creating || s.phase.isRunning()
}

// restore applies a checkpoint to the adopted container. A container of an earlier release has none.
func (s *state) restore(c pod.ContainerCheckpoint, now time.Time) {
	// A checkpoint that is one attempt ahead was saved after this container's exit had been handled.
	s.restarts.decided = c.Attempt == s.attempt+1 && s.observed.State == container.Exited
	if c.Attempt != s.attempt && !s.restarts.decided {
		return // the checkpoint is of another container
	}
	s.termination.interrupted = c.Interrupted
	s.restarts.streak = c.Streak
	s.restarts.replacesUnhealthy = c.ReplacesUnhealthy
	if s.restarts.decided || s.observed.State == container.Created {
		return
	}
	s.start.hookInterrupted = c.PostStartPending && s.hasPostStart()
	s.restoreStop(c.Stop, now)
}

// restoreStop resumes stopping the container, with the rest of its grace period.
func (s *state) restoreStop(c pod.ContainerStop, now time.Time) {
	switch c.Cause {
	case pod.SpecChanged:
		s.termination.goal = restartWithNewSpec
		s.termination.requestedAt = c.RequestedAt
	case pod.SandboxLost:
		s.termination.goal = leaveSandbox
	case pod.RestartingAll: // the container's exit must not complete the pod
		s.termination.goal = leaveSandbox
		s.termination.forceRestart = true
		s.termination.preStopStarted = true
	case pod.ProbeFailed:
		s.termination.goal = stopUnhealthy
	case pod.PostStartFailed:
		s.termination.goal = stopUnhealthy
		s.termination.hookFailure = postStartError(c.HookError)
	default:
		return
	}
	if c.Signaled {
		s.termination.phase = signalDelivered
	} else {
		// The preStop hook runs again if time is left. Otherwise the container gets the minimum grace period.
		c.Left = s.termination.resumeBeforeSignal(c.Left)
	}
	s.termination.message = c.Message
	s.termination.setDeadline(now.Add(c.Left))
}
