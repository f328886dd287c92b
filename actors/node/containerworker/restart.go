package containerworker

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	backoffBase  = 10 * time.Second
	backoffMax   = 5 * time.Minute
	backoffReset = 10 * time.Minute // a container that runs this long resets its back-off
	minRunTime   = time.Second      // a container that is removed after running this long restarts without a back-off
)

// restarts holds the inputs for the next restart.
type restarts struct {
	streak int  // restarts in a row
	all    bool // waiting for a restart of all the pod's containers
	heals  bool // stopped by a probe, and restarts regardless of its exit code

	decided bool // the checkpoint shows that the adopted container's successor was about to start
}

// exited handles a container's exit, and decides whether and when it restarts. failure, if not nil, is the waiting
// state to report before CrashLoopBackOff.
func (s *state) exited(t *corev1.ContainerStateTerminated, now time.Time, first *corev1.ContainerStateWaiting) []effect {
	ran, ago := s.runDuration(t, now)
	if t.FinishedAt.IsZero() { // unknown, so report when the exit was noticed
		t.FinishedAt = pod.Time(now)
	}
	was := s.termination
	if first == nil {
		first = was.hookFailure
	}
	s.termination = termination{goal: keep, epoch: was.epoch + 1, armed: was.armed}
	decided := s.restarts.decided
	s.watch.since, s.start.exitedEarly, s.restarts.decided = time.Time{}, false, false
	s.restarts.heals = s.restarts.heals && decided && was.goal != stop
	s.status.State = corev1.ContainerState{Terminated: t}
	s.markNotStarted()
	again := pod.Restarts(s.pod, s.spec, t.ExitCode)
	switch was.goal {
	case stop:
		s.termination.goal = stop
		return s.finish()
	case renew:
		return s.replace()
	case heal:
		if was.hookFailure == nil {
			s.restarts.heals = pod.RestartsUnhealthy(s.pod, s.spec)
			again = again || s.restarts.heals
			ago = max(ago, ran) // as in Kubernetes, the back-off counts from the previous container's exit
		}
	case leave:
		if s.sandbox.entered <= s.sandbox.left {
			s.termination.goal = leave // until it enters the next sandbox
		}
		completedInit := s.role == pod.Init && completed(t)
		if again || was.forceRestart || completedInit {
			return s.restart()
		}
	}
	if decided {
		return s.restart()
	}
	s.restarts.all = was.goal != leave && pod.RestartsAll(s.spec, t.ExitCode)
	if !again && !s.restarts.all {
		return s.finish()
	}
	return s.backOff(t, ran, ago, first)
}

// runDuration returns how long an exited container ran and, if it exited unobserved, how long ago.
func (s *state) runDuration(t *corev1.ContainerStateTerminated, now time.Time) (ran, ago time.Duration) {
	switch {
	case t.Reason == pod.ReasonStartError:
		return 0, 0
	case !s.watch.since.IsZero():
		return now.Sub(s.watch.since), 0
	case t.FinishedAt.IsZero():
		return now.Sub(t.StartedAt.Time), 0
	case s.phase == checking:
		ago = now.Sub(t.FinishedAt.Time)
	}
	return t.FinishedAt.Sub(t.StartedAt.Time), ago
}

// finish reports the container's final state. No restart follows.
func (s *state) finish() []effect {
	s.setPhase(ended)
	return []effect{report{}}
}

// restart reports the status and starts the next attempt immediately.
func (s *state) restart() []effect { return append([]effect{report{}}, s.nextAttempt()...) }

func (s *state) nextAttempt() []effect {
	s.attempt++
	s.resetImages()
	s.setPhase(waiting)
	return s.ensureImages()
}

// backOff schedules the next attempt with exponential back-off, less the time that has passed since the exit.
func (s *state) backOff(t *corev1.ContainerStateTerminated, ran, ago time.Duration, first *corev1.ContainerStateWaiting) []effect {
	if ran >= backoffReset || t.Reason == pod.ReasonUnknown {
		s.restarts.streak = 0
	}
	whole := s.delay(s.restarts.streak)
	if t.Reason == pod.ReasonStatusUnknown && ran >= minRunTime {
		whole = 0 // an external removal is not a crash
	}
	s.restarts.streak++
	delay := whole - max(ago, 0)
	if delay <= 0 {
		if first != nil {
			s.markWaiting(first.Reason, first.Message)
		}
		return s.restart()
	}
	s.setPhase(backingOff)
	loop := &corev1.ContainerStateWaiting{
		Reason:  "CrashLoopBackOff",
		Message: fmt.Sprintf("back-off %s restarting failed container=%s pod=%s", whole, s.spec.Name, pod.Format(s.pod)),
	}
	todo := []effect{note{
		corev1.EventTypeWarning, "BackOff",
		fmt.Sprintf("Back-off restarting failed container %s in pod %s", s.spec.Name, pod.Format(s.pod)),
	}}
	if first != nil {
		s.nextWaiting = loop
		todo = append(todo, wait{showFailureFor, settled{s.epoch}})
	} else {
		first = loop
	}
	s.markWaiting(first.Reason, first.Message)
	return append(todo, report{}, wait{delay, retry{s.epoch}})
}

// delay is the back-off before the restart that follows n others in a row.
func (s *state) delay(n int) time.Duration {
	if n <= 0 {
		return 0
	}
	return backoff.Delay(n, s.backoff, max(backoffMax, s.backoff))
}

// retry handles the timer of a back-off or of a transient failure.
func (s *state) retry(epoch uint64) []effect {
	if epoch != s.epoch {
		return nil
	}
	switch s.phase {
	case backingOff:
		s.attempt++
		s.setPhase(waiting)
	case waiting:
	default:
		return nil
	}
	s.resetImages()
	return s.ensureImages()
}
