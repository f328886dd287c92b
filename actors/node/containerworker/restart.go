package containerworker

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	backoffBase  = 10 * time.Second
	backoffMax   = 5 * time.Minute
	backoffReset = 10 * time.Minute // of running
	lived        = time.Second      // what is removed after so long was not in a loop
)

// restarts is what matters to the next one.
type restarts struct {
	streak int  // restarts in a row
	all    bool // it waits until all of its pod start again
	heals  bool // a probe ended it, and it runs again whatever its exit code says

	decided bool // the checkpoint shows that the adopted container's successor was about to start
}

// exited takes the end of a container, and decides what follows. first is what
// to show before the back-off, if not its exit.
func (s *state) exited(t *corev1.ContainerStateTerminated, now time.Time, first *corev1.ContainerStateWaiting) []effect {
	ran, ago := s.ran(t, now)
	if t.FinishedAt.IsZero() { // nobody knows when; people are told when it was noticed
		t.FinishedAt = pod.Time(now)
	}
	was := s.ending
	if first == nil {
		first = was.mishap
	}
	s.ending = ending{goal: keep, turn: was.turn + 1, armed: was.armed}
	decided := s.restarts.decided
	s.watch.since, s.start.over, s.restarts.decided = time.Time{}, false, false
	s.restarts.heals = s.restarts.heals && decided && was.goal != stop
	s.status.State = corev1.ContainerState{Terminated: t}
	s.unfit()
	again := pod.Restarts(s.pod, s.spec, t.ExitCode)
	switch was.goal {
	case stop:
		s.ending.goal = stop
		return s.rest()
	case renew:
		return s.replace()
	case heal:
		if was.mishap == nil {
			s.restarts.heals = pod.RestartsUnhealthy(s.pod, s.spec)
			again = again || s.restarts.heals
			ago = max(ago, ran) // as in Kubernetes, its back-off is from the end of the one before
		}
	case leave:
		if s.sandbox.entered <= s.sandbox.left {
			s.ending.goal = leave // until it is in the next
		}
		if again || was.again || s.role == pod.Init && completed(t) {
			return s.restart()
		}
	}
	if decided {
		return s.restart()
	}
	s.restarts.all = was.goal != leave && pod.RestartsAll(s.spec, t.ExitCode)
	if !again && !s.restarts.all {
		return s.rest()
	}
	return s.backOff(t, ran, ago, first)
}

// ran is how long a container that ended has run, and how long ago it ended if
// that was before anybody looked.
func (s *state) ran(t *corev1.ContainerStateTerminated, now time.Time) (ran, ago time.Duration) {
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

// rest leaves the container as it ended.
func (s *state) rest() []effect {
	s.turned(ended)
	return []effect{report{}}
}

// restart reports the status and starts the next attempt immediately.
func (s *state) restart() []effect { return append([]effect{report{}}, s.nextAttempt()...) }

func (s *state) nextAttempt() []effect {
	s.attempt++
	s.renewed()
	s.turned(waiting)
	return s.ask()
}

// backOff makes the next attempt after a while that is longer each time.
func (s *state) backOff(t *corev1.ContainerStateTerminated, ran, ago time.Duration, first *corev1.ContainerStateWaiting) []effect {
	if ran >= backoffReset || t.Reason == pod.ReasonUnknown {
		s.restarts.streak = 0
	}
	whole := s.delay(s.restarts.streak)
	if t.Reason == pod.ReasonStatusUnknown && ran >= lived {
		whole = 0 // somebody removed it: that is no crash
	}
	s.restarts.streak++
	delay := whole - max(ago, 0)
	if delay <= 0 {
		if first != nil {
			s.explain(first.Reason, first.Message)
		}
		return s.restart()
	}
	s.turned(backingOff)
	loop := &corev1.ContainerStateWaiting{
		Reason:  "CrashLoopBackOff",
		Message: fmt.Sprintf("back-off %s restarting failed container=%s pod=%s", whole, s.spec.Name, pod.Format(s.pod)),
	}
	todo := []effect{note{
		corev1.EventTypeWarning, "BackOff",
		fmt.Sprintf("Back-off restarting failed container %s in pod %s", s.spec.Name, pod.Format(s.pod)),
	}}
	if first != nil {
		s.next = loop
		todo = append(todo, wait{shown, settled{s.turn}})
	} else {
		first = loop
	}
	s.explain(first.Reason, first.Message)
	return append(todo, report{}, wait{delay, retry{s.turn}})
}

// delay is the back-off before the restart that follows n others in a row.
func (s *state) delay(n int) time.Duration {
	if n <= 0 {
		return 0
	}
	return min(s.backoff<<min(n-1, 20), max(backoffMax, s.backoff))
}

// retry ends a wait: for a moment, or a back-off.
func (s *state) retry(turn uint64) []effect {
	if turn != s.turn {
		return nil
	}
	switch s.phase {
	case backingOff:
		s.attempt++
		s.turned(waiting)
	case waiting:
	default:
		return nil
	}
	s.renewed()
	return s.ask()
}
