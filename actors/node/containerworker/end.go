package containerworker

import (
	"cmp"
	"errors"
	"fmt"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	recheck   = 2 * time.Second // after a kill that nothing was heard of
	lastGrace = 2 * time.Second // what is left after a hook, at the least
)

// goal is what is wanted of the container.
type goal uint8

const (
	keep  goal = iota // to run, by its policy
	heal              // to end, since a probe or hook failed, then to run again by its policy
	renew             // to end, then to run by its changed definition
	leave             // to end, then to run in another sandbox
	stop              // to end for good
)

func (g goal) String() string { return [...]string{"keep", "heal", "renew", "leave", "stop"}[g] }

// endPhase is how far a container that is to end has come with it.
type endPhase uint8

const (
	unasked     endPhase = iota // nothing has been done about its end
	preStopping                 // its hook before the end is under way: it has had no signal yet
	unsignaled                  // it is to have its signal, perhaps again
	signaling                   // the signal is on its way
	notified                    // it is known to have had it
)

func (p endPhase) String() string {
	return [...]string{"unasked", "in its hook", "unsignaled", "signaling", "notified"}[p]
}

// ending is how the container that runs is brought to its end.
type ending struct {
	goal   goal
	phase  endPhase
	again  bool   // it leaves, and runs again whatever its policy says
	hooked bool   // its hook before the end has begun
	why    string // it has to end
	killAt time.Time
	turn   uint64                        // of killAt: timers of an earlier one mean nothing
	armed  uint64                        // the turn whose timer is set
	mishap *corev1.ContainerStateWaiting // its hook failed after its start, and it ends for that
}

// kill changes when the container is killed.
func (e *ending) kill(at time.Time) {
	e.killAt = at
	e.turn++
}

// resumeBeforeSignal continues a stop that a restart interrupted before the stop signal, and returns the
// grace period. The preStop hook runs again if time is left. Otherwise it counts as timed out.
func (e *ending) resumeBeforeSignal(left time.Duration) time.Duration {
	e.phase = unsignaled
	if left > 0 {
		return left
	}
	e.hooked = true
	return lastGrace
}

// overdue tells whether it should have been killed by now.
func (e *ending) overdue(now time.Time) bool { return !e.killAt.IsZero() && !now.Before(e.killAt) }

// stop ends the container for good.
func (s *state) stop(m pod.Stop, now time.Time) []effect {
	if s.phase == idle {
		return []effect{report{}}
	}
	switch {
	case m.Signaled:
		s.ending.phase = notified
	case m.SkipHook:
		s.ending.hooked = true
	case m.Hooked && s.ending.phase == unasked:
		m.Grace = s.ending.resumeBeforeSignal(m.Grace)
	}
	return s.quit(stop, m.Grace, now, fmt.Sprintf("Stopping container %s", s.spec.Name))
}

// leave ends the container, to run in another sandbox.
func (s *state) leave(m pod.Leave, now time.Time) []effect {
	if s.phase == idle || s.ending.goal == stop {
		return []effect{report{}}
	}
	s.sandbox.entered, s.sandbox.left = 0, m.Number
	s.ending.again = m.Again && s.role != pod.Ephemeral
	s.restarts.all = s.restarts.all && !m.Again
	if s.phase == ended && (s.ending.again || s.role == pod.Init && completed(s.status.State.Terminated)) {
		s.ending.goal = leave
		return s.restart() // when it is its turn in the next sandbox
	}
	return s.quit(leave, m.Grace, now, fmt.Sprintf("Stopping container %s", s.spec.Name))
}

// quit ends the container by grace at the latest.
func (s *state) quit(g goal, grace time.Duration, now time.Time, why string) []effect {
	s.ending.goal, s.ending.why = g, why
	if !s.phase.live() {
		return s.quitted()
	}
	if at := now.Add(grace); s.ending.killAt.IsZero() || at.Before(s.ending.killAt) {
		s.ending.kill(at)
	}
	if !s.phase.up() {
		return nil // as soon as it is known how it stands
	}
	todo := s.signal(now)
	if s.ending.phase == notified {
		todo = append(todo, report{})
	}
	return todo
}

// quitted is an end of what does not run.
func (s *state) quitted() []effect {
	if s.ending.goal == stop && s.phase != ended {
		last := s.status.LastTerminationState.Terminated
		if s.status.State.Waiting != nil && last != nil && last.ContainerID == s.status.ContainerID {
			s.status.State = corev1.ContainerState{Terminated: last} // it waited for nothing any more
			s.status.LastTerminationState = corev1.ContainerState{}
		}
		return s.rest()
	}
	return []effect{report{}}
}

// signal asks the container to end, after its hook if it has one, and sees to it
// that it does.
func (s *state) signal(now time.Time) []effect {
	left := s.ending.killAt.Sub(now)
	if left <= 0 {
		return s.kill()
	}
	var todo []effect
	if s.ending.armed != s.ending.turn {
		s.ending.armed = s.ending.turn
		todo = append(todo, wait{left, killDue{s.ending.turn}})
	}
	if s.ending.phase != unasked && s.ending.phase != unsignaled {
		return todo
	}
	todo = append(todo, s.killing()...)
	if l := s.spec.Lifecycle; l != nil && l.PreStop != nil && !s.ending.hooked {
		return append(todo, s.preStop(l.PreStop)...)
	}
	s.ending.phase = signaling
	return append(todo, signal{s.id(), cmp.Or(s.fact.StopSignal, syscall.SIGTERM)})
}

// killing tells people, once.
func (s *state) killing() []effect {
	if s.ending.phase != unasked {
		return nil
	}
	return []effect{note{corev1.EventTypeNormal, "Killing", s.ending.why}}
}

// kill ends it now, and looks whether it did.
func (s *state) kill() []effect {
	todo := append(s.killing(), signal{s.id(), syscall.SIGKILL}, s.lookIn(recheck))
	s.ending.phase = max(s.ending.phase, signaling)
	return todo
}

func (s *state) killDue(turn uint64) []effect {
	switch {
	case turn != s.ending.turn || !s.phase.up():
		return nil
	case s.ending.phase == preStopping:
		return s.preStopped(nil, s.ending.killAt) // it has had its time
	}
	return s.kill()
}

// signaled hears whether a signal arrived.
func (s *state) signaled(m signaled) []effect {
	if !s.phase.up() || m.id != s.id() {
		return nil
	}
	switch {
	case errors.Is(m.err, container.ErrNotFound):
		return []effect{inspect{s.id()}}
	case m.err != nil:
		if s.ending.phase == signaling {
			s.ending.phase = unsignaled
		}
		return []effect{s.stall(insist{s.ending.turn})}
	}
	s.ending.phase, s.stalls = notified, 0
	return []effect{report{}}
}

func (s *state) insist(turn uint64, now time.Time) []effect {
	if turn != s.ending.turn || !s.phase.up() {
		return nil
	}
	return s.signal(now)
}
