package containerworker

import (
	"context"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// runningState (state_test.go) has a running container, which exits at noon.

func TestWhyIsEmptyWhileTheContainerWaitsForItsPod(t *testing.T) {
	w := &worker{state: *idleState()}
	if r := w.Why(api.Key{}); r != nil {
		t.Errorf("before pod.Run: got %v, want nothing", r)
	}
	w.state.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
	w.state.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	if r := w.Why(api.Key{}); r != nil {
		t.Errorf("before pod.Enter: got %v, want nothing", r)
	}
}

func TestWhyShowsTheNextRestartOnlyDuringTheBackOff(t *testing.T) {
	w := &worker{state: *runningState(t, "")}
	s := &w.state
	s.restarts.streak = 3
	killed := fact(0, container.Exited, func(c *container.Container) { c.ExitCode, c.OOMKilled = 137, true })
	s.inspected(inspected{id: killed.ID, observed: killed}, noon)
	w.nextRetry = scheduledRetry{s.epoch, noon}
	r := w.Why(api.Key{})
	if r.Code != catalog.CrashLoopBackOff || !strings.Contains(r.Text, "code 137 (OOMKilled), 4 times in a row") || !r.NextTry.AsTime().Equal(noon) {
		t.Errorf("got %v, want CrashLoopBackOff with the exit and the timer's time", r)
	}
	s.retry(s.epoch)
	if r := w.Why(api.Key{}); r.NextTry != nil {
		t.Errorf("got %v after the back-off, want no next attempt", r)
	}
}

// loggedFailure is a disk on which the container has left only a log.
type loggedFailure struct{ Disk }

func (loggedFailure) TerminationMessage(context.Context, container.Container, corev1.TerminationMessagePolicy) string {
	return "starting\nno database\n"
}

func TestOnlyAFailedContainerHasALastLine(t *testing.T) {
	failed := fact(0, container.Exited, func(c *container.Container) { c.ExitCode = 1 })
	for _, c := range []struct {
		name          string
		exited        container.Container
		message, want string
	}{
		{"a success", fact(0, container.Exited), "done", ""},
		{"a termination message", failed, "bad flag", "bad flag"},
		{"only a log", failed, "", "no database"},
	} {
		if got := lastLine(t.Context(), loggedFailure{}, c.exited, c.message); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
