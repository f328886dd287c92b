package containerworker

import (
	"context"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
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
	return why.Of("container "+s.spec.Name, why.Since(r, w.since, next))
}

// reason explains the container's state. It returns nil if the container waits for its pod.
func (s *state) reason() *messages.Reason {
	waitingMessage := ""
	if w := s.status.State.Waiting; w != nil {
		waitingMessage = w.Message
	}
	switch {
	case s.termination.goal == stopPermanently && s.phase.mayBeRunning():
		return why.Waiting("Terminating", "is terminating, and is killed if it does not exit in time")
	case s.termination.goal != keepRunning && s.phase.mayBeRunning():
		return why.Waiting("Restarting", "is stopping for a restart: %s", s.termination.message)
	case s.phase == backingOff:
		return s.backOffReason()
	case s.phase == ended:
		return s.finalReason()
	case s.phase == starting:
		return why.Waiting("PostStartHook", "is running its postStart hook, and is not reported as running until the hook finishes")
	case s.phase == running && s.role == pod.Init:
		return why.Waiting("InitContainerRunning", "is an init container that has not finished, and the pod's next containers wait for it")
	case s.phase == running:
		return why.Done("is running")
	case s.phase != waiting:
		return why.Waiting("Starting", "is being started")
	case s.images.phase == requested:
		return why.Waiting("ImagePending", "is waiting for its image")
	case !s.images.allPresent() && s.images.failures > 0:
		return why.Stuck("ImagePullFailed", "cannot pull image %s: %s", s.nextImage().image, pullFailure(s.images.lastError))
	case !s.images.allPresent() && waitingMessage != "":
		return why.Stuck("ImageUnavailable", "cannot get its image: %s", waitingMessage)
	case s.start.failures > 0:
		return why.Stuck("CreateContainerFailed", "cannot be created: %s", waitingMessage)
	case s.sandbox.enteredSeq == 0: // the pod worker has not let it start yet
		return nil
	}
	return why.Waiting("Starting", "is about to start")
}

// pullFailure shows loadAdvice only to administrators, because no other user can follow it.
func pullFailure(message string) phrase.Text {
	if cause, ok := strings.CutSuffix(message, loadAdvice); ok {
		return phrase.Format("%s%s", cause, phrase.Admin(loadAdvice, ""))
	}
	return phrase.Plain(message)
}

// backOffReason explains a container that has exited and waits for its restart.
func (s *state) backOffReason() *messages.Reason {
	t := s.status.State.Terminated
	if t == nil {
		t = s.status.LastTerminationState.Terminated
	}
	if t == nil {
		return why.Warn(why.Waiting("Restarting", "has exited and will be restarted after a back-off"))
	}
	r := why.Stuck(why.CrashLoopBackOff, "has exited with code %d%s", t.ExitCode, phrase.LastOutput(s.watch.lastOutput))
	if t.Reason != "" && t.Reason != "Error" && t.Reason != "Completed" {
		why.Append(r, " (%s)", t.Reason)
	}
	if n := s.restarts.streak; n > 1 {
		why.Append(r, ", %d times in a row", n)
	}
	return r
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
