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

// This file stops a container as kubelet does: the preStop hook, the stop signal, and SIGKILL after the grace period.

const (
	recheck  = 2 * time.Second // between SIGKILL and the inspection that verifies it
	minGrace = pod.MinGrace    // the minimum time between the stop signal and SIGKILL
)

// goal is the container's desired state.
type goal uint8

const (
	keepRunning        goal = iota // run according to the restart policy
	stopUnhealthy                  // stop because a probe or hook failed or the node is under pressure, then apply the restart policy
	restartWithNewSpec             // stop, then restart with the changed spec
	leaveSandbox                   // stop, then restart in a new sandbox
	stopPermanently                // stop permanently
)

func (g goal) String() string { return [...]string{"keep", "heal", "renew", "leave", "stop"}[g] }

// terminationPhase is the progress of stopping a container.
type terminationPhase uint8

const (
	notTerminating  terminationPhase = iota // termination has not begun
	preStopping                             // the preStop hook is running; no signal was sent yet
	unsignaled                              // the stop signal must be sent, possibly again
	signaling                               // the signal is being sent
	signalDelivered                         // the signal was delivered
)

func (p terminationPhase) String() string {
	return [...]string{"unasked", "in its hook", "unsignaled", "signaling", "notified"}[p]
}

// termination tracks the stopping of a running container.
type termination struct {
	goal           goal
	phase          terminationPhase
	forceRestart   bool   // restart in the next sandbox regardless of the restart policy
	interrupted    bool   // a node's shutdown stops the container, so its exit is no success
	preStopStarted bool   // the preStop hook has started, or is skipped
	signalHeld     bool   // a sidecar's signals wait until other containers have stopped
	message        string // the message of the Killing Event
	killAt         time.Time
	epoch          uint64                        // incremented when killAt changes, to invalidate timers
	armedEpoch     uint64                        // the epoch whose timer is set
	hookFailure    *corev1.ContainerStateWaiting // set if a failed postStart hook is the cause
	lackedResource corev1.ResourceName           // set if pressure on the node is the cause
	requestedAt    time.Time                     // when the stop began, if a requested restart is the cause
	killed         bool                          // SIGKILL was sent
	survivedKills  int                           // inspections that found the container running after SIGKILL
}

// setDeadline changes when the container is killed.
func (e *termination) setDeadline(at time.Time) {
	e.killAt = at
	e.epoch++
}

// resumeBeforeSignal continues a stop that a restart interrupted before the stop signal, and returns the
// grace period. The preStop hook runs again if time is left. Otherwise it counts as timed out.
func (e *termination) resumeBeforeSignal(left time.Duration) time.Duration {
	e.phase = unsignaled
	if left > 0 {
		return left
	}
	e.preStopStarted = true
	return minGrace
}

// overdue reports whether the container must be killed because its grace period has expired.
func (e *termination) overdue(now time.Time) bool {
	return !e.signalHeld && !e.killAt.IsZero() && !now.Before(e.killAt)
}

// releaseSignal ends a sidecar's wait for the other containers. They may have used up the grace period, so the
// deadline is dropped for that of the new pod.Stop, unless the preStop hook still has time.
func (e *termination) releaseSignal(now time.Time) {
	e.signalHeld = false
	if e.phase == preStopping {
		if !e.overdue(now) {
			return
		}
		e.phase = unsignaled
	}
	e.killAt = time.Time{}
}

// stop terminates the container permanently.
func (s *state) stop(m pod.Stop, now time.Time) []effect {
	if s.phase == idle {
		return []effect{reportStatus{}}
	}
	if m.Shutdown {
		s.markInterrupted()
	}
	// m carries the progress of a stop that began before this worker restarted.
	switch {
	case m.Signaled:
		s.termination.phase = signalDelivered
	case m.SkipHook:
		s.termination.preStopStarted = true
	case m.Hooked && s.termination.phase == notTerminating: // the preStop hook had started
		m.Grace = s.termination.resumeBeforeSignal(m.Grace)
	}
	switch {
	case m.HoldSignal:
		s.termination.signalHeld = s.termination.phase < signaling
	case s.termination.signalHeld:
		s.termination.releaseSignal(now)
	}
	return s.terminate(stopPermanently, m.Grace, now, fmt.Sprintf("Stopping container %s", s.spec.Name))
}

// leave stops the container so that it can restart in a new sandbox.
func (s *state) leave(m pod.Leave, now time.Time) []effect {
	if s.phase == idle || s.termination.goal == stopPermanently {
		return []effect{reportStatus{}}
	}
	// The container now has no sandbox to start in. Its report acknowledges this Leave by repeating the number.
	s.sandbox.enteredSeq, s.sandbox.leftSeq = 0, m.Number
	forced := m.Again // restart whatever the restart policy is
	s.termination.forceRestart = forced && s.role != pod.Ephemeral
	if forced {
		s.restarts.awaitsRestartAll = false
		s.termination.preStopStarted = true // RestartAllContainers runs no preStop hook
	}
	completedInit := s.role == pod.Init && completed(s.status.State.Terminated)
	if s.phase == ended && (s.termination.forceRestart || completedInit) {
		s.termination.goal = leaveSandbox
		return s.restart() // waits for pod.Enter for the next sandbox
	}
	return s.terminate(leaveSandbox, m.Grace, now, fmt.Sprintf("Stopping container %s", s.spec.Name))
}

// stopForRestart stops the container of a pod that keeps running. As in kubelet, a grace period of zero skips the
// preStop hook, but not the stop signal.
func (s *state) stopForRestart(g goal, grace time.Duration, now time.Time, why string) []effect {
	s.termination.preStopStarted = grace == 0
	return s.terminate(g, max(grace, minGrace), now, why)
}

// terminate stops the container within the grace period. It never extends an earlier deadline.
func (s *state) terminate(g goal, grace time.Duration, now time.Time, why string) []effect {
	s.termination.goal, s.termination.message = g, why
	if !s.phase.mayBeRunning() {
		return s.terminateNotRunning()
	}
	if at := now.Add(grace); s.termination.killAt.IsZero() || at.Before(s.termination.killAt) {
		s.termination.setDeadline(at)
	}
	if !s.phase.isRunning() {
		return nil // continues once the container's state is known
	}
	todo := s.signal(now)
	if s.termination.phase == signalDelivered {
		todo = append(todo, reportStatus{})
	}
	return todo
}

// terminateNotRunning completes the termination of a container that is not running.
func (s *state) terminateNotRunning() []effect {
	if s.termination.goal == stopPermanently && s.phase != ended {
		last := s.status.LastTerminationState.Terminated
		if s.status.State.Waiting != nil && last != nil && last.ContainerID == s.status.ContainerID {
			s.status.State = corev1.ContainerState{Terminated: last} // no restart will follow
			s.status.LastTerminationState = corev1.ContainerState{}
		}
		return s.finish()
	}
	return []effect{reportStatus{}}
}

// signal sets the SIGKILL timer, and runs the preStop hook or, after that, sends the stop signal.
func (s *state) signal(now time.Time) []effect {
	left := s.termination.killAt.Sub(now)
	if left <= 0 && !s.termination.signalHeld {
		return s.kill()
	}
	var todo []effect
	if s.termination.armedEpoch != s.termination.epoch {
		s.termination.armedEpoch = s.termination.epoch
		todo = append(todo, startTimer{left, killDue{s.termination.epoch}})
	}
	if s.termination.phase != notTerminating && s.termination.phase != unsignaled {
		return todo // the hook is running, or the signal is already sent
	}
	todo = append(todo, s.killingEvent()...)
	if l := s.spec.Lifecycle; l != nil && l.PreStop != nil && !s.termination.preStopStarted {
		return append(todo, s.preStop(l.PreStop)...)
	}
	if s.termination.signalHeld {
		s.termination.phase = unsignaled
		return todo
	}
	s.termination.phase = signaling
	return append(todo, signal{s.id(), cmp.Or(s.observed.StopSignal, syscall.SIGTERM)})
}

// killingEvent returns the Killing Event, once per termination.
func (s *state) killingEvent() []effect {
	if s.termination.phase != notTerminating {
		return nil
	}
	return []effect{containerEvent{corev1.EventTypeNormal, "Killing", s.termination.message}}
}

// kill sends SIGKILL and schedules an inspection.
func (s *state) kill() []effect {
	todo := append(s.killingEvent(), signal{s.id(), syscall.SIGKILL}, s.inspectAfter(recheck))
	s.termination.phase = max(s.termination.phase, signaling) // never back from signalDelivered
	s.termination.killed = true
	return todo
}

func (s *state) killDue(epoch uint64) []effect {
	switch {
	case epoch != s.termination.epoch || !s.phase.isRunning() || s.termination.signalHeld:
		return nil
	case s.termination.phase == preStopping:
		return s.preStopFinished(nil, s.termination.killAt) // the hook has timed out
	}
	return s.kill()
}

// signaled handles the result of sending a signal.
func (s *state) signaled(m signaled) []effect {
	if !s.phase.isRunning() || m.id != s.id() {
		return nil
	}
	switch {
	case errors.Is(m.err, container.ErrNotFound):
		return []effect{inspect{s.id()}}
	case m.err != nil:
		if s.termination.phase == signaling {
			s.termination.phase = unsignaled
		}
		return []effect{s.retryRuntime(insist{s.termination.epoch})}
	}
	s.termination.phase = signalDelivered
	s.runtimeFailures = 0
	return []effect{reportStatus{}}
}

func (s *state) retrySignal(epoch uint64, now time.Time) []effect {
	if epoch != s.termination.epoch || !s.phase.isRunning() {
		return nil
	}
	return s.signal(now)
}
