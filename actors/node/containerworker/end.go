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
	recheck   = 2 * time.Second // between SIGKILL and the inspection that verifies it
	lastGrace = 2 * time.Second // the minimum grace period after a preStop hook
)

// goal is the container's desired state.
type goal uint8

const (
	keep  goal = iota // run according to the restart policy
	heal              // stop because a probe or hook failed, then apply the restart policy
	renew             // stop, then restart with the changed spec
	leave             // stop, then restart in a new sandbox
	stop              // stop permanently
)

func (g goal) String() string { return [...]string{"keep", "heal", "renew", "leave", "stop"}[g] }

// terminationPhase is the progress of stopping a container.
type endPhase uint8

const (
	unasked     endPhase = iota // termination has not begun
	preStopping                 // the preStop hook is running; no signal was sent yet
	unsignaled                  // the stop signal must be sent, possibly again
	signaling                   // the signal is being sent
	notified                    // the signal was delivered
)

func (p endPhase) String() string {
	return [...]string{"unasked", "in its hook", "unsignaled", "signaling", "notified"}[p]
}

// termination tracks the stopping of a running container.
type ending struct {
	goal   goal
	phase  endPhase
	again  bool   // restart in the next sandbox regardless of the restart policy
	hooked bool   // the preStop hook has started
	why    string // the message of the Killing Event
	killAt time.Time
	turn   uint64                        // incremented when killAt changes, to invalidate timers
	armed  uint64                        // the epoch whose timer is set
	mishap *corev1.ContainerStateWaiting // set if a failed postStart hook is the cause
}

// setDeadline changes when the container is killed.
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

// overdue reports whether the grace period has expired.
func (e *ending) overdue(now time.Time) bool { return !e.killAt.IsZero() && !now.Before(e.killAt) }

// stop terminates the container permanently.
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

// leave stops the container so that it can restart in a new sandbox.
func (s *state) leave(m pod.Leave, now time.Time) []effect {
	if s.phase == idle || s.ending.goal == stop {
		return []effect{report{}}
	}
	s.sandbox.entered, s.sandbox.left = 0, m.Number
	s.ending.again = m.Again && s.role != pod.Ephemeral
	s.restarts.all = s.restarts.all && !m.Again
	if s.phase == ended && (s.ending.again || s.role == pod.Init && completed(s.status.State.Terminated)) {
		s.ending.goal = leave
		return s.restart() // waits for pod.Enter for the next sandbox
	}
	return s.quit(leave, m.Grace, now, fmt.Sprintf("Stopping container %s", s.spec.Name))
}

// terminate stops the container within the grace period. It never extends an earlier deadline.
func (s *state) quit(g goal, grace time.Duration, now time.Time, why string) []effect {
	s.ending.goal, s.ending.why = g, why
	if !s.phase.live() {
		return s.quitted()
	}
	if at := now.Add(grace); s.ending.killAt.IsZero() || at.Before(s.ending.killAt) {
		s.ending.kill(at)
	}
	if !s.phase.up() {
		return nil // continues once the container's state is known
	}
	todo := s.signal(now)
	if s.ending.phase == notified {
		todo = append(todo, report{})
	}
	return todo
}

// terminateNotRunning completes the termination of a container that is not running.
func (s *state) quitted() []effect {
	if s.ending.goal == stop && s.phase != ended {
		last := s.status.LastTerminationState.Terminated
		if s.status.State.Waiting != nil && last != nil && last.ContainerID == s.status.ContainerID {
			s.status.State = corev1.ContainerState{Terminated: last} // no restart will follow
			s.status.LastTerminationState = corev1.ContainerState{}
		}
		return s.rest()
	}
	return []effect{report{}}
}

// signal sets the SIGKILL timer, and runs the preStop hook or, after that, sends the stop signal.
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

// killingEvent returns the Killing Event, once per termination.
func (s *state) killing() []effect {
	if s.ending.phase != unasked {
		return nil
	}
	return []effect{note{corev1.EventTypeNormal, "Killing", s.ending.why}}
}

// kill sends SIGKILL and schedules an inspection.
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
		return s.preStopped(nil, s.ending.killAt) // the hook has timed out
	}
	return s.kill()
}

// signaled handles the result of sending a signal.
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
