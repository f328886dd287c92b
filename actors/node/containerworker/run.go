package containerworker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// watch holds observations of the running container.
type watch struct {
	startedAt   time.Time // when this worker instance started it; zero if it was adopted
	inspections uint64    // counts scheduled inspections; only the latest runs
	lastOutput  string    // the last line of output of the previous container, if it failed
}

// runtimeEvent handles the container's exit or removal.
func (s *state) runtimeEvent(e container.Event) []effect {
	unrelated := e.Kind != container.ContainerExited && e.Kind != container.Removed
	if s.spec == nil || e.ContainerID != s.id() || unrelated {
		return nil
	}
	switch s.phase {
	case creating, checking:
		s.start.exitedEarly = true // handled with the result of the pending start or inspection
	case starting, running:
		return []effect{inspect{s.id()}}
	}
	return nil
}

// resync compares the state with a listing of the runtime, and removes all but the last two attempts.
func (s *state) resync(found []container.Container) []effect {
	if s.spec == nil || s.phase == idle {
		return nil
	}
	var todo []effect
	alive := false
	for _, c := range found {
		switch {
		case c.ID == s.id():
			alive = c.State == container.Running
		case c.Attempt+1 == s.attempt && c.ID == pod.ContainerID(s.pod.UID, s.spec.Name, c.Attempt): // keep the previous attempt
		default:
			todo = append(todo, removeContainer{id: c.ID})
		}
	}
	if s.phase.isRunning() && !alive {
		todo = append(todo, inspect{s.id()})
	}
	return todo
}

// inspectAfter schedules an inspection of the container.
func (s *state) inspectAfter(d time.Duration) effect {
	s.watch.inspections++
	return startTimer{d, look{s.watch.inspections}}
}

// acceptsInspection reports whether the container's state in the runtime matters in this phase. The worker is in
// the phase checking after a start that returned an error but may have succeeded, and after adopting an exited
// container, whose termination message it has yet to read.
func (p phase) acceptsInspection() bool { return p == checking || p.isRunning() }

// inspectDue handles the timer of inspectAfter. epoch is the value of watch.inspections when it was set.
func (s *state) inspectDue(epoch uint64) []effect {
	if epoch != s.watch.inspections || !s.phase.acceptsInspection() {
		return nil
	}
	return []effect{inspect{s.id()}}
}

// inspected handles the container's state as the runtime reports it.
func (s *state) inspected(m inspected, now time.Time) []effect {
	outdated := s.spec == nil || m.id != s.id()
	if outdated || !s.phase.acceptsInspection() {
		return nil
	}
	if m.err == nil && m.observed.State == container.Running {
		s.runtimeFailures = 0
	}
	removed := errors.Is(m.err, container.ErrNotFound)
	exitIsKnown := s.observed.ID == m.id && s.observed.State == container.Exited
	switch {
	case removed && exitIsKnown: // only its termination message is lost
		return s.exited(pod.Terminated(s.observed, ""), now, nil)
	case removed:
		return s.exited(pod.Lost(m.id, s.observed.StartedAt), now, nil)
	case m.err != nil:
		s.runtimeFailures++
		return []effect{s.inspectAfter(backoff.Delay(s.runtimeFailures, runtimeRetryMin, runtimeRetryMax))}
	case m.observed.State == container.Exited:
		s.observed, s.watch.lastOutput = m.observed, m.lastOutput
		s.lastImage = lastImage{m.observed.OwnImage, m.observed.Hash}
		return s.exited(pod.Terminated(m.observed, m.message), now, nil)
	case m.observed.State == container.Created:
		return s.neverRan(now)
	case s.phase == checking:
		return s.started(m.observed, now)
	case s.termination.overdue(now):
		return append(s.countSurvival(), s.kill()...)
	}
	return nil
}

// neverRan handles the error of a start, once an inspection has confirmed that the container did not run.
func (s *state) neverRan(now time.Time) []effect {
	err := s.start.ambiguousErr
	s.start.ambiguousErr = nil
	s.setPhase(waiting)
	switch {
	case s.termination.goal != keepRunning:
		return s.terminateNotRunning()
	case err == nil || errors.Is(err, container.ErrNotReady):
		return s.sandboxLost()
	case errors.Is(err, context.DeadlineExceeded):
		// The failure is the runtime's, so the same container is started again, whatever its restart policy.
		return s.createFailed(container.ReasonStartTimedOut, fmt.Errorf("the container runtime timed out: %w", err))
	case isTransient(err):
		return []effect{s.retryRuntime(retry{s.epoch})}
	}
	return s.startFailed(err, now)
}
