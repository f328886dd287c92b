package containerworker

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Why implements [why.Teller].
func (w *worker) Why(api.Key) *messages.Reason {
	s := &w.state
	if s.spec == nil {
		return nil
	}
	var next time.Time
	if w.nextRetry.epoch == s.epoch {
		next = w.nextRetry.at
	}
	r := s.reason()
	if r == nil {
		return nil
	}
	switch {
	case s.phase == waiting && s.images.phase == requested:
		r = why.For(r, why.Actor(w.config.Images().Id, api.Key{Name: s.nextImage().image})) // the images actor explains the wait
	case s.termination.goal != keepRunning && s.phase.mayBeRunning():
		next = s.termination.killAt
	}
	return why.OfContainer(s.spec.Name, why.Since(r, w.since, next))
}

// reason explains the container's state. It returns nil if the container waits for its pod.
func (s *state) reason() *messages.Reason {
	var waitingReason, waitingMessage string
	if w := s.status.State.Waiting; w != nil {
		waitingReason, waitingMessage = w.Reason, w.Message
	}
	switch {
	case s.termination.killed && s.phase.mayBeRunning():
		return s.killReason()
	case s.termination.goal == stopPermanently && s.phase.mayBeRunning():
		return why.Waiting(catalog.Terminating, "is terminating, and is killed if it does not exit in time")
	case s.termination.hookFailure != nil && s.phase.mayBeRunning():
		return why.As(catalog.HookFailed, why.Warn(why.Waiting(catalog.Restarting, "is stopping because %s", describeHookFailure(s.termination.hookFailure))))
	case s.stopRequested() && s.phase.mayBeRunning():
		return why.Waiting(catalog.Terminating, "is stopping on request, and is killed if it does not exit in time")
	case s.termination.goal != keepRunning && s.phase.mayBeRunning():
		return why.Waiting(catalog.Restarting, "is stopping for a restart: %s", s.termination.message)
	case s.phase == backingOff:
		return s.backOffReason()
	case s.phase == stoppedInPlace:
		return why.Done("is stopped")
	case s.phase == ended:
		return s.finalReason()
	case s.phase == starting && s.start.hookDelayed:
		return why.Waiting(catalog.RuntimeUnavailable, "is waiting for its postStart hook, because the container runtime does not respond")
	case s.phase == creating && waitingReason == container.ReasonStartTimedOut:
		return why.Waiting(catalog.RuntimeUnavailable, "is being started again, because %s", waitingMessage)
	case s.phase == starting:
		return why.Waiting(catalog.PostStartHook, "is running its postStart hook, and is not reported as running until the hook finishes")
	case s.phase == running && s.role == pod.Init:
		return why.Waiting(catalog.InitContainerRunning, "is an init container that has not finished, and the pod's next containers wait for it")
	case s.phase == running:
		return why.Done("is running")
	case s.phase != waiting:
		return why.Waiting(catalog.Starting, "is being started")
	case s.images.phase == requested:
		return why.Waiting(catalog.ImagePending, "is waiting for its image")
	case !s.images.allPresent() && s.images.failures > 0:
		return s.pullReason()
	case !s.images.allPresent() && waitingMessage != "":
		return why.As(imageVariants[waitingReason], why.Stuck(catalog.ImageUnavailable, "cannot get its image: %s", waitingMessage))
	case waitingReason == container.ReasonStartTimedOut:
		return why.Waiting(catalog.RuntimeUnavailable, "is waiting for another attempt to start, because %s", waitingMessage)
	case s.start.failures > 0:
		return why.FromError(s.start.lastErr, s.pod.Namespace, why.Stuck(catalog.CreateContainerFailed, "cannot be created: %s", waitingMessage))
	case s.sandbox.enteredSeq == 0: // the pod worker has not let it start yet
		return nil
	}
	return why.Waiting(catalog.Starting, "is about to start")
}

var imageVariants = map[string]catalog.Variant{reasonInvalidName: catalog.InvalidImageName, reasonNeverPull: catalog.NeverPull}

// pullReason explains the last failed pull.
func (s *state) pullReason() *messages.Reason {
	err := s.images.lastError
	r := why.Stuck(catalog.ImagePullFailed, "cannot pull image %s: %s", s.nextImage().image, phrase.Plain(err))
	switch {
	case errors.Is(err, container.ErrUnreachable):
		why.Append(r, "%s", phrase.Admin(loadAdvice, "")) // no other user can follow it
		r = why.As(catalog.RegistryUnreachable, r)
	case errors.Is(err, container.ErrDenied):
		r = why.As(catalog.PullDenied, r)
	case errors.Is(err, container.ErrNotFound):
		r = why.As(catalog.ImageNotFound, r)
	}
	return why.FromError(err, s.pod.Namespace, r) // a failed credential provider takes precedence
}

// backOffReason explains a container that has exited and waits for its restart.
func (s *state) backOffReason() *messages.Reason {
	t := s.status.State.Terminated
	if t == nil {
		t = s.status.LastTerminationState.Terminated
	}
	if t == nil {
		return why.Warn(why.Waiting(catalog.Restarting, "has exited and will be restarted after a back-off"))
	}
	r := why.Stuck(catalog.CrashLoopBackOff, "has exited with code %d%s", t.ExitCode, phrase.LastOutput(s.watch.lastOutput))
	if t.Reason != "" && t.Reason != "Error" && t.Reason != "Completed" {
		why.Append(r, " (%s)", t.Reason)
	}
	if n := s.restarts.streak; n > 1 {
		why.Append(r, "%s", phrase.Incidental(", %d times in a row", n))
	}
	stop := s.restarts.lastStop
	if stop.hookFailure != nil {
		why.Append(r, ": it was killed because %s", describeHookFailure(stop.hookFailure))
	}
	if stop.lackedResource != "" {
		why.Append(r, ": it was stopped because the node was low on %s", string(stop.lackedResource))
		return why.As(catalog.Evicted, r)
	}
	// The checkpoint identifies the failed probe only by the Killing event's message.
	return why.As(cmp.Or(probetext.StopCause(stop.message), why.ExitVariant(t)), r)
}

// describeHookFailure treats the error like a log line, because it includes the hook's output.
func describeHookFailure(failure *corev1.ContainerStateWaiting) phrase.Text {
	const maxError = 600 // bytes
	return phrase.Format("its postStart hook failed%s", phrase.Output(": "+safetext.Line(failure.Message, maxError)))
}

func (s *state) finalReason() *messages.Reason {
	t := s.status.State.Terminated
	switch {
	case t == nil:
		return why.Done("has terminated")
	case t.ExitCode == 0:
		return why.Done("has completed")
	}
	return why.Done("has failed with exit code %d and will not be restarted", t.ExitCode)
}

const maxLineLength = 200 // characters

// lastLine returns the last line of a failed container's termination message, or else of its log, for `troupe
// why`.
func lastLine(ctx context.Context, d Disk, c container.Container, message string) string {
	if c.ExitKnown && c.ExitCode == 0 && !c.OOMKilled {
		return ""
	}
	if message == "" {
		message = d.TerminationMessage(ctx, c, corev1.TerminationMessageFallbackToLogsOnError)
	}
	message = strings.TrimSpace(message)
	line := strings.TrimSpace(message[strings.LastIndexByte(message, '\n')+1:])
	return shorten.Runes(string([]rune(line)), maxLineLength) // the conversion replaces invalid UTF-8
}
