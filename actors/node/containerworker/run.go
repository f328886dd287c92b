package containerworker

import (
	"errors"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// watch holds observations of the running container.
type watch struct {
	since time.Time // when this worker instance started it; zero if it was adopted
	looks uint64    // counts scheduled inspections; only the latest runs
	last  string    // the last line of output of the previous container, if it failed
}

// runtimeEvent handles the container's exit or removal.
func (s *state) happened(e container.Event) []effect {
	if s.spec == nil || e.ContainerID != s.id() || e.Kind != container.ContainerExited && e.Kind != container.Removed {
		return nil
	}
	switch s.phase {
	case making, checking:
		s.start.over = true
	case starting, running:
		return []effect{inspect{s.id()}}
	}
	return nil
}

// resync compares the state with a listing of the runtime, and removes all but the last two attempts.
func (s *state) seen(found []container.Container) []effect {
	if s.spec == nil || s.phase == idle {
		return nil
	}
	var todo []effect
	alive := false
	for _, c := range found {
		switch {
		case c.ID == s.id():
			alive = c.State == container.Running
		case c.Attempt+1 == s.attempt && c.ID == pod.ContainerID(s.pod.UID, s.spec.Name, c.Attempt):
		default:
			todo = append(todo, clean{id: c.ID})
		}
	}
	if s.phase.up() && !alive {
		todo = append(todo, inspect{s.id()})
	}
	return todo
}

// inspectAfter schedules an inspection of the container.
func (s *state) lookIn(d time.Duration) effect {
	s.watch.looks++
	return wait{d, look{s.watch.looks}}
}

func (s *state) look(turn uint64) []effect {
	if turn != s.watch.looks || s.phase != checking && !s.phase.up() {
		return nil
	}
	return []effect{inspect{s.id()}}
}

// inspected handles the container's state as the runtime reports it.
func (s *state) inspected(m inspected, now time.Time) []effect {
	if s.spec == nil || m.id != s.id() || s.phase != checking && !s.phase.up() {
		return nil
	}
	if m.err == nil && m.fact.State == container.Running {
		s.stalls = 0
	}
	switch {
	case errors.Is(m.err, container.ErrNotFound):
		return s.exited(pod.Lost(m.id, s.fact.StartedAt), now, nil)
	case m.err != nil:
		s.stalls++
		return []effect{s.lookIn(mailbox.Pause(s.stalls, soon, soonMax))}
	case m.fact.State == container.Exited:
		s.fact, s.watch.last = m.fact, m.last
		return s.exited(pod.Terminated(m.fact, m.message), now, nil)
	case m.fact.State == container.Created:
		return s.neverRan(now)
	case s.phase == checking:
		return s.started(m.fact, now)
	case s.ending.overdue(now):
		return s.kill()
	}
	return nil
}

// neverRan handles the error of a start, once an inspection has confirmed that the container did not run.
func (s *state) neverRan(now time.Time) []effect {
	err := s.start.unsure
	s.start.unsure = nil
	s.turned(waiting)
	switch {
	case s.ending.goal != keep:
		return s.quitted()
	case err == nil || errors.Is(err, container.ErrNotReady):
		return s.homeless()
	case passing(err):
		return []effect{s.stall(retry{s.turn})}
	}
	return s.unstarted(err, now)
}
