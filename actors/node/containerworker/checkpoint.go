package containerworker

import (
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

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
		Attempt: s.attempt, Streak: s.restarts.streak, ReplacesUnhealthy: s.restarts.heals,
		PostStartPending: s.hasPostStart() && s.status.State.Running == nil,
	}
	switch {
	case s.ending.goal == renew:
		c.Stop.Cause = pod.SpecChanged
	case s.ending.goal == leave && !s.ending.again && s.phase.up():
		c.Stop.Cause = pod.SandboxLost
	case s.ending.goal != heal:
		return c, true
	case s.ending.mishap != nil:
		c.Stop.Cause, c.Stop.HookError = pod.PostStartFailed, s.ending.mishap.Message
	default:
		c.Stop.Cause = pod.ProbeFailed
	}
	c.Stop.Message, c.Stop.Signaled, c.killAt = s.ending.why, s.ending.phase == notified, s.ending.killAt
	return c, true
}

// needsCheckpoint is false where a restarted worker reaches the same state by other means: it evaluates
// its container's exit again, and the pod worker repeats pod.Stop.
func (s *state) needsCheckpoint() bool {
	switch {
	case s.ending.goal == stop:
		return false
	case s.phase == waiting:
		// These exits drive the pod worker, which must see them again until the next container is created.
		restartsAll := s.fact.State == container.Exited && pod.RestartsAll(s.spec, int32(s.fact.ExitCode))
		return s.role != pod.Init && !restartsAll
	}
	return s.phase == making || s.phase.up()
}

// restore applies a checkpoint to the adopted container. A container of an earlier release has none.
func (s *state) restore(c pod.ContainerCheckpoint, now time.Time) {
	s.restarts.decided = c.Attempt == s.attempt+1 && s.fact.State == container.Exited
	if c.Attempt != s.attempt && !s.restarts.decided {
		return
	}
	s.restarts.streak, s.restarts.heals = c.Streak, c.ReplacesUnhealthy
	if s.restarts.decided || s.fact.State == container.Created {
		return
	}
	s.start.hookInterrupted = c.PostStartPending && s.hasPostStart()
	s.restoreStop(c.Stop, now)
}

// restoreStop resumes stopping the container, with the rest of its grace period.
func (s *state) restoreStop(c pod.ContainerStop, now time.Time) {
	switch c.Cause {
	case pod.SpecChanged:
		s.ending.goal = renew
	case pod.SandboxLost:
		s.ending.goal = leave
	case pod.ProbeFailed:
		s.ending.goal = heal
	case pod.PostStartFailed:
		s.ending.goal, s.ending.mishap = heal, postStartError(c.HookError)
	default:
		return
	}
	if c.Signaled {
		s.ending.phase = notified
	} else {
		c.Left = s.ending.resumeBeforeSignal(c.Left)
	}
	s.ending.why = c.Message
	s.ending.kill(now.Add(c.Left))
}
