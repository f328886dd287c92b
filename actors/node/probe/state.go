package probe

import (
	"errors"
	"fmt"
	"hash/fnv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// state is a probe's state machine. Its methods read no clock and do no I/O; they return effects to execute.
type state struct {
	kind          pod.ProbeKind
	target        pod.Target
	spec          *corev1.Probe // nil while the probe is stopped
	nextAttempt   time.Time     // when the next or current regular attempt is due
	ignoreFailure bool          // the next result is ignored if it is a failure
	earlyDelay    time.Duration // before the next early attempt; 0: there is none
	early         bool          // the current attempt is an extra one, ahead of the period
	epoch         uint64        // incremented to invalidate pending timers and results

	lastOutcome pod.Outcome // Passed or Failed
	streak      int32       // consecutive results equal to lastOutcome

	lastFailure  string    // the output of the last failure; empty after a success
	failingSince time.Time // when the failures began
	body         string    // of the last failed HTTP response
	stall        error     // the [container.ErrGone] that left the last attempt without a result

	startingUntil time.Time // failures before it are part of a normal start; zero after a success
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	cancelAttempt struct{} // cancels the running attempt, or the timer for the next
	runAttempt    struct{ epoch uint64 }
	wait          struct {
		delay time.Duration
		epoch uint64
	}
	reportHealth struct{ healthy bool }
	recordEvent  struct{ kind, reason, message string }
)

func (cancelAttempt) effect() {}
func (runAttempt) effect()    {}
func (wait) effect()          {}
func (reportHealth) effect()  {}
func (recordEvent) effect()   {}

// start begins probing a container, and discards any earlier results.
func (s *state) start(m pod.Examine, now time.Time) []effect {
	spec := pod.ProbeOf(m.Target.Container, m.Kind)
	if spec == nil {
		return s.stop()
	}
	todo := s.stop()
	s.kind = m.Kind
	s.target = m.Target
	s.spec = spec
	first, period := seconds(spec.InitialDelaySeconds), seconds(spec.PeriodSeconds)
	switch m.Kind {
	case pod.Liveness:
		// kubelet first probes up to a period after the initial delay. An app that starts in time there must not be
		// killed here, and nothing waits for this probe.
		first += period
	case pod.Readiness:
		if spec.Exec == nil && spec.SuccessThreshold == 1 && !m.Adopted {
			s.earlyDelay = firstEarlyDelay
		} else if m.FromImage && !m.Adopted {
			s.earlyDelay = firstImageDelay
		}
	case pod.Startup:
		s.ignoreFailure = true // the immediate first attempt must not shorten the time allowed for startup
	}
	runningFor := max(now.Sub(m.Since), 0)
	delay := max(first-runningFor, 0)
	// An adopted container was already running when its worker started, as after an agent restart.
	if m.Adopted && delay == 0 {
		delay = jitter(m.Target.ID+string(m.Kind), period)
	}
	s.nextAttempt = now.Add(delay)
	s.startingUntil = s.nextAttempt.Add(startBudget(m.Kind, spec))
	return append(todo, s.wait(now))
}

// firstEarlyDelay precedes the first early retry of a new container's readiness probe. The delay grows by half
// until the first period ends. Exec probes are too expensive for this.
const firstEarlyDelay = 20 * time.Millisecond

// firstImageDelay is firstEarlyDelay for an image's HEALTHCHECK, whose period can be minutes.
const firstImageDelay = time.Second

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }

// jitter returns a fraction of period that depends on name, to spread the probes of adopted containers.
func jitter(name string, period time.Duration) time.Duration {
	h := fnv.New32a()
	h.Write([]byte(name))
	return time.Duration(float64(period) * float64(h.Sum32()) / (1 << 32))
}

// stop ends probing.
func (s *state) stop() []effect {
	s.epoch++
	s.spec = nil
	s.lastOutcome = ""
	s.streak = 0
	s.ignoreFailure = false
	s.stall = nil
	s.earlyDelay, s.early = 0, false
	s.lastFailure, s.failingSince = "", time.Time{}
	return []effect{cancelAttempt{}}
}

func (s *state) wait(now time.Time) effect {
	s.epoch++
	return wait{max(s.nextAttempt.Sub(now), 0), s.epoch}
}

// scheduleNext schedules the next attempt after a result.
func (s *state) scheduleNext(now time.Time) effect {
	pause := s.earlyDelay
	s.early = pause > 0 && s.lastOutcome != pod.Passed && now.Add(pause).Before(s.nextAttempt)
	if !s.early {
		s.earlyDelay = 0
		return s.wait(now)
	}
	s.earlyDelay += pause / 2
	s.epoch++
	return wait{pause, s.epoch}
}

func (s *state) attemptDue(epoch uint64) []effect {
	if epoch != s.epoch || s.spec == nil {
		return nil
	}
	return []effect{runAttempt{s.epoch}}
}

// handleResult counts a result, and reports the verdict once the threshold is reached.
func (s *state) handleResult(m answered, now time.Time) []effect {
	if m.epoch != s.epoch || s.spec == nil {
		return nil
	}
	if outcome, _ := classify(m.answer); s.early && outcome != pod.Passed {
		return []effect{s.scheduleNext(now)} // a failed early attempt is neither counted nor reported
	}
	todo := s.warningEvent(m.answer)
	s.recordResult(m.answer, now)
	if outcome, counts := classify(m.answer); counts && !s.ignoresFailure(outcome) {
		if outcome != s.lastOutcome {
			s.lastOutcome, s.streak = outcome, 0
		}
		s.streak++
		if s.streak >= s.threshold() {
			todo = append(todo, reportHealth{outcome == pod.Passed})
			if s.kind == pod.Startup || s.kind == pod.Liveness && outcome == pod.Failed {
				s.epoch++
				return todo // this container needs no further attempt
			}
		}
	}
	if !s.early {
		s.nextAttempt = s.nextAttempt.Add(seconds(s.spec.PeriodSeconds))
	}
	if s.nextAttempt.Before(now) { // the attempt took longer than the period
		s.nextAttempt = now
	}
	return append(todo, s.scheduleNext(now))
}

// recordResult keeps the last failure for `troupe why`.
func (s *state) recordResult(a pod.Answer, now time.Time) {
	s.stall = nil
	if errors.Is(a.Err, container.ErrGone) {
		s.stall = a.Err
		return
	}
	s.body = a.Body
	switch outcome, counts := classify(a); {
	case outcome == pod.Passed:
		s.lastFailure = ""
		s.failingSince = time.Time{}
		s.startingUntil = time.Time{}
		return
	case !counts:
		s.lastFailure = a.Err.Error()
	default:
		s.lastFailure = a.Output
	}
	if s.failingSince.IsZero() {
		s.failingSince = now
	}
}

// ignoresFailure reports whether o is the failure of a startup probe's first attempt. It clears
// s.ignoreFailure, so only the first call can return true.
func (s *state) ignoresFailure(o pod.Outcome) bool {
	ignore := s.ignoreFailure
	s.ignoreFailure = false
	return ignore && o == pod.Failed
}

func (s *state) threshold() int32 {
	if s.lastOutcome == pod.Passed {
		return s.spec.SuccessThreshold
	}
	return s.spec.FailureThreshold
}

// classify maps a result to Passed or Failed. An error in running the probe does not count.
func classify(a pod.Answer) (outcome pod.Outcome, counts bool) {
	switch {
	case a.Err != nil:
		return "", false
	case a.Outcome == pod.Passed, a.Outcome == pod.Warned:
		return pod.Passed, true
	}
	return pod.Failed, true
}

// warningEvent returns the Event for a failure, error or warning.
func (s *state) warningEvent(a pod.Answer) []effect {
	n := recordEvent{kind: corev1.EventTypeWarning, reason: "Unhealthy"}
	switch {
	case a.Err != nil:
		n.message = fmt.Sprintf("%s probe errored and resulted in %s state: %v", s.kind, a.Outcome, a.Err)
	case a.Outcome == pod.Warned:
		n.reason, n.message = "ProbeWarning", fmt.Sprintf("%s probe warning: %s", s.kind, a.Output)
	case a.Outcome == pod.Failed:
		n.message = probetext.Unhealthy(string(s.kind), a.Output)
	default:
		return nil
	}
	return []effect{n}
}
