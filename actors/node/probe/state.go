package probe

import (
	"fmt"
	"hash/fnv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// state is a probe's state machine. Its methods read no clock and do no I/O; they return effects to execute.
type state struct {
	kind   pod.ProbeKind
	target pod.Target
	spec   *corev1.Probe // nil while the probe is stopped
	next   time.Time     // when the next or current regular attempt is due
	free   bool          // the next result is ignored if it is a failure
	soon   time.Duration // before the next early attempt; 0: there is none
	early  bool          // the current attempt is an extra one, ahead of the period
	turn   uint64        // incremented to invalidate pending timers and results

	last pod.Outcome // Passed or Failed
	run  int32       // consecutive results equal to last

	said    string    // the output of the last failure; empty after a success
	failing time.Time // when the failures began
	body    string    // of the last failed HTTP response

	startingUntil time.Time // failures before it are part of a normal start; zero after a success
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	forget struct{} // cancels the running attempt
	ask    struct{ turn uint64 }
	wait   struct {
		delay time.Duration
		turn  uint64
	}
	tell struct{ healthy bool }
	note struct{ kind, reason, message string }
)

func (forget) effect() {}
func (ask) effect()    {}
func (wait) effect()   {}
func (tell) effect()   {}
func (note) effect()   {}

// start begins probing a container, and discards any earlier results.
func (s *state) examine(m pod.Examine, now time.Time) []effect {
	spec := pod.ProbeOf(m.Target.Container, m.Kind)
	if spec == nil {
		return s.rest()
	}
	todo := s.rest()
	s.kind, s.target, s.spec = m.Kind, m.Target, spec
	first, period := seconds(spec.InitialDelaySeconds), seconds(spec.PeriodSeconds)
	switch m.Kind {
	case pod.Liveness:
		first = max(first, period) // gives the app time to start; nothing waits for this probe
	case pod.Readiness:
		if spec.Exec == nil && spec.SuccessThreshold == 1 && !m.Adopted {
			s.soon = soonest
		}
	case pod.Startup:
		s.free = true // the immediate first attempt must not shorten the time allowed for startup
	}
	delay := max(first-max(now.Sub(m.Since), 0), 0)
	if m.Adopted && delay == 0 {
		delay = share(m.Target.ID+string(m.Kind), period)
	}
	s.next = now.Add(delay)
	s.startingUntil = s.next.Add(startBudget(m.Kind, spec))
	return append(todo, s.wait(now))
}

// firstEarlyDelay precedes the first early retry of a new container's readiness probe. The delay grows by half
// until the first period ends. Exec probes are too expensive for this.
const soonest = 20 * time.Millisecond

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }

// jitter returns a fraction of period that depends on name, to spread the probes of adopted containers.
func share(name string, period time.Duration) time.Duration {
	h := fnv.New32a()
	h.Write([]byte(name))
	return time.Duration(float64(period) * float64(h.Sum32()) / (1 << 32))
}

// stop ends probing.
func (s *state) rest() []effect {
	s.turn++
	s.spec, s.last, s.run, s.free = nil, "", 0, false
	s.soon, s.early = 0, false
	s.said, s.failing = "", time.Time{}
	return []effect{forget{}}
}

func (s *state) wait(now time.Time) effect {
	s.turn++
	return wait{max(s.next.Sub(now), 0), s.turn}
}

// scheduleNext schedules the next attempt after a result.
func (s *state) again(now time.Time) effect {
	pause := s.soon
	if s.early = pause > 0 && s.last != pod.Passed && now.Add(pause).Before(s.next); !s.early {
		s.soon = 0
		return s.wait(now)
	}
	s.soon += pause / 2
	s.turn++
	return wait{pause, s.turn}
}

func (s *state) due(turn uint64) []effect {
	if turn != s.turn || s.spec == nil {
		return nil
	}
	return []effect{ask{s.turn}}
}

// handleResult counts a result, and reports the verdict once the threshold is reached.
func (s *state) answered(m answered, now time.Time) []effect {
	if m.turn != s.turn || s.spec == nil {
		return nil
	}
	if outcome, _ := weigh(m.answer); s.early && outcome != pod.Passed {
		return []effect{s.again(now)} // a failed early attempt is neither counted nor reported
	}
	todo := s.say(m.answer)
	s.hear(m.answer, now)
	if outcome, counts := weigh(m.answer); counts && !s.pardons(outcome) {
		if outcome != s.last {
			s.last, s.run = outcome, 0
		}
		s.run++
		if s.run >= s.threshold() {
			todo = append(todo, tell{outcome == pod.Passed})
			if s.kind == pod.Startup || s.kind == pod.Liveness && outcome == pod.Failed {
				s.turn++
				return todo // this container needs no further attempt
			}
		}
	}
	if !s.early {
		s.next = s.next.Add(seconds(s.spec.PeriodSeconds))
	}
	if s.next.Before(now) { // the attempt took longer than the period
		s.next = now
	}
	return append(todo, s.again(now))
}

// recordResult keeps the last failure for `troupe why`.
func (s *state) hear(a pod.Answer, now time.Time) {
	s.body = a.Body
	switch outcome, counts := weigh(a); {
	case outcome == pod.Passed:
		s.said, s.failing, s.startingUntil = "", time.Time{}, time.Time{}
		return
	case !counts:
		s.said = a.Err.Error()
	default:
		s.said = a.Output
	}
	if s.failing.IsZero() {
		s.failing = now
	}
}

// ignoresFailure reports whether o is the failure of a startup probe's first attempt.
func (s *state) pardons(o pod.Outcome) bool {
	free := s.free
	s.free = false
	return free && o == pod.Failed
}

func (s *state) threshold() int32 {
	if s.last == pod.Passed {
		return s.spec.SuccessThreshold
	}
	return s.spec.FailureThreshold
}

// classify maps a result to Passed or Failed. An error in running the probe does not count.
func weigh(a pod.Answer) (outcome pod.Outcome, counts bool) {
	switch {
	case a.Err != nil:
		return "", false
	case a.Outcome == pod.Passed, a.Outcome == pod.Warned:
		return pod.Passed, true
	}
	return pod.Failed, true
}

// warningEvent returns the Event for a failure, error or warning.
func (s *state) say(a pod.Answer) []effect {
	n := note{kind: corev1.EventTypeWarning, reason: "Unhealthy"}
	switch {
	case a.Err != nil:
		n.message = fmt.Sprintf("%s probe errored and resulted in %s state: %v", s.kind, a.Outcome, a.Err)
	case a.Outcome == pod.Warned:
		n.reason, n.message = "ProbeWarning", fmt.Sprintf("%s probe warning: %s", s.kind, a.Output)
	case a.Outcome == pod.Failed:
		n.message = fmt.Sprintf("%s probe failed: %s", s.kind, a.Output)
	default:
		return nil
	}
	return []effect{n}
}
