package containerworker

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// state_test.go explains the notation of effects and statuses.

func TestAStartThatTimedOutIsRepeatedOnlyIfItNeverRan(t *testing.T) {
	for outcome, want := range map[container.State]struct{ effects, status, retry string }{
		container.Created: {"report, wait 10s retry", "#0 StartTimedOut", "launch u1.c.0"},
		container.Running: {"report", "#0 running", ""},
		container.Exited:  {"report", "#0 Completed", ""},
	} {
		t.Run(string(outcome), func(t *testing.T) {
			s := idleState()
			s.run(pod.Run{Pod: podWithPolicy(corev1.RestartPolicyNever), Name: "c"}, noon)
			s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
			s.enter(pod.Enter{Number: 1})
			expectEffects(t, "timeout", s.launched(launched{id: "u1.c.0", created: true, err: context.DeadlineExceeded}, noon), "inspect u1.c.0")
			expectEffects(t, "no outcome yet", s.inspected(inspected{id: "u1.c.0", err: container.ErrGone}, noon), "wait 500ms look")
			expectEffects(t, "outcome", s.inspected(inspected{id: "u1.c.0", observed: fact(0, outcome)}, noon), want.effects)
			if got := statusLine(s); got != want.status {
				t.Errorf("got the status %q, want %q", got, want.status)
			}
			expectEffects(t, "retry", s.retry(s.epoch), want.retry)
		})
	}
}

func TestPostStartWaitsForTheRuntime(t *testing.T) {
	s := launchedWithHooks(t)
	effects := s.hookFinished(hooked{epoch: 1, err: container.ErrGone}, noon)
	expectEffects(t, "stall", effects, "wait 500ms hookDue")
	if eventReasons(effects) != "HookDelayed" || s.status.Ready || s.reason().Code != catalog.RuntimeUnavailable {
		t.Errorf("got the Events %q and %v, want an unready container that waits for the runtime", eventReasons(effects), s.reason())
	}
	expectEffects(t, "retry", s.retryHook(1), "hook 1")
	effects = s.hookFinished(hooked{epoch: 1, err: container.ErrInvalid}, noon)
	if got, want := eventReasons(effects), "FailedPostStartHook Killing"; got != want {
		t.Errorf("a missing program: got the Events %q, want %q", got, want)
	}
}

func TestPreStopWaitsForTheRuntimeUntilTheGracePeriodEnds(t *testing.T) {
	s := launchedWithHooks(t)
	s.hookFinished(hooked{epoch: 1}, noon)
	s.stop(pod.Stop{Grace: time.Minute}, noon)
	expectEffects(t, "stall", s.hookFinished(hooked{epoch: 2, err: container.ErrGone}, noon), "wait 500ms hookDue")
	expectEffects(t, "retry", s.retryHook(2), "hook 2")
	expectEffects(t, "still stalled", s.hookFinished(hooked{epoch: 2, err: container.ErrGone}, noon), "wait 1s hookDue")
	expectEffects(t, "end of the grace period", s.killDue(s.termination.epoch), "wait 2s killDue, signal terminated")
	expectEffects(t, "a late retry", s.retryHook(2), "")
}
