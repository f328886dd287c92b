package containerworker

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/podrestart"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	backoffBase  = 10 * time.Second
	backoffFloor = time.Second // the default of Config.BackoffFloor
	backoffMax   = 5 * time.Minute
	backoffReset = 10 * time.Minute // a container that runs this long resets its back-off
	minRunTime   = time.Second      // a container that is removed after running this long restarts without a back-off
)

// The back-off of a pod with [dockercompat.RestartAnnotation].
const (
	dockerBackoffBase  = 100 * time.Millisecond
	dockerBackoffMax   = time.Minute
	dockerBackoffReset = 10 * time.Second
)

// restarts holds the inputs for the next restart.
type restarts struct {
	streak            int  // restarts in a row
	awaitsRestartAll  bool // waiting for a restart of all the pod's containers
	replacesUnhealthy bool // stopped by a probe, and restarts regardless of its exit code

	decided bool // the checkpoint shows that the adopted container's successor was about to start

	lastStop termination // why this worker stopped the last container, for `troupe why`
}

// exited handles a container's exit. It ends in finish (no restart), restart, replace or startOnRequest
// (immediately), or backOff. Unless the container stays stopped in place, three things decide, in this order:
//
//  1. stopping.goal, the reason why this worker stopped the container. It is keepRunning if the worker did not.
//  2. The checkpoint, if a previous worker had already handled this exit and was about to restart the container.
//  3. The restart policy and the restart rules, applied to the exit code.
//
// failure, if not nil, is the waiting state to report before CrashLoopBackOff.
func (s *state) exited(t *corev1.ContainerStateTerminated, now time.Time, failure *corev1.ContainerStateWaiting) []effect {
	if s.termination.interrupted {
		t = pod.Interrupted(t)
	}
	ran, sinceExit := s.runDuration(t, now)
	if t.FinishedAt.IsZero() { // unknown, so report when the exit was noticed
		t.FinishedAt = pod.Time(now)
	}
	staysStopped := s.staysStopped(t)
	s.hold = hold{}
	stopping := s.termination
	s.restarts.lastStop = stopping
	if failure == nil {
		failure = stopping.hookFailure
	}
	// The stop is over. The new epoch invalidates its SIGKILL timer.
	s.termination = termination{goal: keepRunning, epoch: stopping.epoch + 1, armedEpoch: stopping.armedEpoch}
	decided := s.restarts.decided
	s.watch.startedAt = time.Time{}
	s.start.exitedEarly = false
	s.restarts.decided = false
	// replacesUnhealthy tells the pod worker that a container which a probe has killed will restart, even after exit
	// code 0. Keep the old value only if the checkpoint restored it for this same exit.
	s.restarts.replacesUnhealthy = s.restarts.replacesUnhealthy && decided && stopping.goal != stopPermanently
	s.status.State = corev1.ContainerState{Terminated: t}
	s.markNotStarted()
	if staysStopped {
		return s.holdStopped()
	}
	shouldRestart := pod.Restarts(s.pod, s.spec, t.ExitCode)
	switch stopping.goal {
	case stopPermanently:
		s.termination.goal = stopPermanently
		return s.finish()
	case restartWithNewSpec:
		if !s.restartRequested() {
			return s.replace()
		}
		if !s.exitedBefore(stopping.requestedAt) {
			return s.startOnRequest()
		}
		// The container exited by itself, and may have finished its work. Its restart policy decides.
	case stopUnhealthy:
		// A probe or the postStart hook has failed. After a probe, the container restarts whatever its exit code,
		// unless its policy is Never. After the hook, the exit code decides as usual.
		if stopping.hookFailure == nil {
			s.restarts.replacesUnhealthy = pod.RestartsUnhealthy(s.pod, s.spec)
			shouldRestart = shouldRestart || s.restarts.replacesUnhealthy
			sinceExit = max(sinceExit, ran) // as in Kubernetes, the back-off counts from the previous container's exit
		}
	case leaveSandbox:
		// The pod worker has sent pod.Leave, to replace the sandbox or to restart all containers. Its pod.Enter for
		// the next sandbox has arrived only if enteredSeq is the higher number. An init container runs again there
		// even if it has completed.
		if s.sandbox.enteredSeq <= s.sandbox.leftSeq {
			s.termination.goal = leaveSandbox // until it enters the next sandbox
		}
		completedInit := s.role == pod.Init && completed(t)
		if shouldRestart || stopping.forceRestart || completedInit {
			return s.restart()
		}
	}
	if decided && s.restartRequested() {
		return s.startOnRequest()
	}
	if decided {
		return s.restart()
	}
	// The exit code can match a RestartAllContainers rule, unless a restart of the whole pod caused this exit.
	s.restarts.awaitsRestartAll = stopping.goal != leaveSandbox && pod.RestartsAll(s.spec, t.ExitCode)
	if !shouldRestart && !s.restarts.awaitsRestartAll {
		return s.finish()
	}
	if s.restartRequested() {
		return s.startOnRequest()
	}
	return s.backOff(t, ran, sinceExit, failure)
}

// runDuration returns how long an exited container ran and, if it exited unobserved, how long ago.
func (s *state) runDuration(t *corev1.ContainerStateTerminated, now time.Time) (ran, sinceExit time.Duration) {
	switch {
	case t.Reason == pod.ReasonStartError:
		return 0, 0
	case !s.watch.startedAt.IsZero(): // this worker started it
		return now.Sub(s.watch.startedAt), 0
	case t.FinishedAt.IsZero(): // the exit time is unknown
		return now.Sub(t.StartedAt.Time), 0
	case s.phase == checking:
		sinceExit = now.Sub(t.FinishedAt.Time)
	}
	return t.FinishedAt.Sub(t.StartedAt.Time), sinceExit
}

// finish reports the container's final state. No restart follows.
func (s *state) finish() []effect {
	s.setPhase(ended)
	return []effect{reportStatus{}}
}

// restart reports the status and starts the next attempt immediately.
func (s *state) restart() []effect { return append([]effect{reportStatus{}}, s.nextAttempt()...) }

func (s *state) nextAttempt() []effect {
	s.attempt++
	s.resetImages()
	s.setPhase(waiting)
	return s.ensureImages()
}

// backOff schedules the next attempt with exponential back-off, less the time that has passed since the exit.
func (s *state) backOff(t *corev1.ContainerStateTerminated, ran, sinceExit time.Duration, failure *corev1.ContainerStateWaiting) []effect {
	asInDocker := s.pod.Annotations[dockercompat.RestartAnnotation] != ""
	ranLong := ran >= backoffReset || asInDocker && ran >= dockerBackoffReset
	if ranLong || t.Reason == pod.ReasonUnknown { // an exit of unknown cause is not counted as a crash
		s.restarts.streak = 0
	}
	fullDelay := s.backoffDelay(s.restarts.streak)
	if asInDocker && s.restarts.streak > 0 {
		fullDelay = max(backoff.Delay(s.restarts.streak, dockerBackoffBase, dockerBackoffMax), s.backoffFloor)
	}
	if limit, ok := podrestart.MaxBackoff(s.pod.Annotations); ok {
		fullDelay = min(fullDelay, max(limit, s.backoffFloor))
	}
	if t.Reason == pod.ReasonStatusUnknown && ran >= minRunTime {
		fullDelay = 0 // an external removal is not a crash
	}
	s.restarts.streak++
	delay := fullDelay - max(sinceExit, 0)
	if delay <= 0 {
		if failure != nil {
			s.markWaiting(failure.Reason, failure.Message)
		}
		return s.restart()
	}
	s.setPhase(backingOff)
	loop := &corev1.ContainerStateWaiting{
		Reason:  "CrashLoopBackOff",
		Message: fmt.Sprintf("back-off %s restarting failed container=%s pod=%s", fullDelay, s.spec.Name, pod.Format(s.pod)),
	}
	todo := []effect{containerEvent{
		corev1.EventTypeWarning, "BackOff",
		fmt.Sprintf("Back-off restarting failed container %s in pod %s", s.spec.Name, pod.Format(s.pod)),
	}}
	if failure != nil {
		s.nextWaiting = loop
		todo = append(todo, startTimer{showFailureFor, settled{s.epoch}})
	} else {
		failure = loop
	}
	s.markWaiting(failure.Reason, failure.Message)
	return append(todo, reportStatus{}, startTimer{delay, retry{s.epoch}})
}

// backoffDelay is the back-off before the restart that follows n others in a row.
func (s *state) backoffDelay(n int) time.Duration {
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
	case waiting: // repeat the same attempt
	default:
		return nil
	}
	s.resetImages()
	return s.ensureImages()
}
