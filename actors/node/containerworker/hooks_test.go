package containerworker

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Each call delivers one message to the container worker's state machine; state_test.go explains them and the
// notation of effects. Hooks are numbered by an epoch: "hook 1" is postStart here, and "hook 2" preStop. In a
// report, Hooked means that preStop has started, and Heals that a failed probe forces a restart whatever the exit
// code.

// withHooks returns a pod whose container has postStart and preStop hooks.
func withHooks() *corev1.Pod {
	p := podWithPolicy("")
	p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{}, PreStop: &corev1.LifecycleHandler{}}
	return p
}

// launchedWithHooks is a state whose container has been started. "u1.c.0" and fact(0, ...) are attempt 0 of the
// container c. Its pod has the default restart policy, Always, and the default grace period, 30 s.
func launchedWithHooks(t *testing.T) *state {
	t.Helper()
	s := idleState()
	s.run(pod.Run{Pod: withHooks(), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	expectEffects(t, "launched", s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon), "report, hook 1")
	return s
}

// A status reads "#RESTARTS STATE after LAST-STATE", and readiness adds the started and ready flags. The effect
// "report" sends the status to the pod worker, and the timer killDue ends the grace period.
func TestPostStartHook(t *testing.T) {
	s := launchedWithHooks(t)
	if got, want := statusLine(s), "#0 ContainerCreating"; got != want {
		t.Errorf("got the status %q, want %q", got, want)
	}
	expectEffects(t, "a stale result", s.hookFinished(hooked{epoch: 0}, noon), "")
	expectEffects(t, "done", s.hookFinished(hooked{epoch: 1}, noon), "report")
	expectEffects(t, "done twice", s.hookFinished(hooked{epoch: 1}, noon), "")
	if got, want := statusLine(s)+" "+readiness(s), "#0 running true true"; got != want {
		t.Errorf("got the status %q, want %q", got, want)
	}

	s = launchedWithHooks(t)
	effects := s.hookFinished(hooked{epoch: 1, err: errors.New("no")}, noon)
	expectEffects(t, "failed", effects, "report, wait 30s killDue, hook 2, report")
	if got := eventReasons(effects); got != "FailedPostStartHook Killing" || s.termination.message != "FailedPostStartHook" {
		t.Errorf("got the Events %s, %s", got, s.termination.message)
	}
	expectEffects(t, "preStop has finished", s.hookFinished(hooked{epoch: 2}, noon), "signal terminated")
	expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, launch u1.c.1")
	if got, want := statusLine(s), "#0 PostStartHookError after Completed"; got != want {
		t.Errorf("got the status %q, want %q", got, want)
	}
	if s.buildReport().Heals {
		t.Error("Heals is set, but the exit code must decide the restart")
	}

	s = launchedWithHooks(t)
	expectEffects(t, "exited meanwhile", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, launch u1.c.1")
	expectEffects(t, "late", s.hookFinished(hooked{epoch: 1, err: errors.New("no")}, noon), "")
}

func TestPostStartRunsAfterALostStartResponse(t *testing.T) {
	s := idleState()
	s.run(pod.Run{Pod: withHooks(), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	expectEffects(t, "no response", s.launched(launched{id: "u1.c.0", created: true, err: container.ErrGone}, noon), "inspect u1.c.0")
	effects := s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Running)}, noon)
	if expectEffects(t, "it runs", effects, "report, hook 1"); eventReasons(effects) != "Started" {
		t.Errorf("got the Events %s, want Started", eventReasons(effects))
	}
}

// The termination may be what made the hook fail.
func TestAHookFailureDuringTerminationIsIgnored(t *testing.T) {
	s := launchedWithHooks(t)
	s.spec.Lifecycle.PreStop = nil
	expectEffects(t, "stop", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "wait 30s killDue, signal terminated")
	effects := s.hookFinished(hooked{epoch: 1, err: errors.New("it was killed")}, noon)
	expectEffects(t, "failed", effects, "report")
	if got := eventReasons(effects); got != "" {
		t.Errorf("got the Events %s, want none", got)
	}
	expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report")
	if v := s.buildReport(); !v.Stopped {
		t.Errorf("%s: got %+v, want Stopped", statusLine(s), v)
	}
}

// Until the hook finishes, the status must not suggest that the previous exit was final.
func TestAHookAfterARestart(t *testing.T) {
	s := idleState()
	p := withProbes(corev1.RestartPolicyOnFailure)
	p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{}}
	s.run(pod.Run{Pod: p, Name: "c", Found: []container.Container{fact(0, container.Running)}}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	// The liveness probe fails, so the container restarts although it exits with code 0.
	s.probeResult(health(pod.Liveness, false), noon)
	s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	expectEffects(t, "launched", s.launched(launched{id: "u1.c.1", created: true, observed: fact(1, container.Running)}, noon), "report, hook 1")
	if v := s.buildReport(); !v.Heals {
		t.Errorf("%s: got %+v, want Heals", statusLine(s), v)
	}
	s.hookFinished(hooked{epoch: 1}, noon)
	if v := s.buildReport(); v.Heals || statusLine(s) != "#1 running after Completed" {
		t.Errorf("%s: got %+v, want a running second attempt without Heals", statusLine(s), v)
	}
}

// The hook runs before SIGTERM, within the grace period. The container then has at least two seconds until SIGKILL. Two
// seconds after SIGKILL, the timer "look" verifies the exit.
func TestPreStopHook(t *testing.T) {
	running := func() *state {
		s := launchedWithHooks(t)
		s.hookFinished(hooked{epoch: 1}, noon)
		return s
	}
	s := running()
	effects := s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
	expectEffects(t, "stop", effects, "wait 30s killDue, hook 2, report")
	if got := eventReasons(effects); got != "Killing" {
		t.Errorf("got the Events %s, want Killing", got)
	}
	if v := s.buildReport(); !v.Hooked || v.Signaled {
		t.Errorf("got %+v, want Hooked and not Signaled", v)
	}
	expectEffects(t, "again", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "")
	effects = s.hookFinished(hooked{epoch: 2, err: errors.New("no")}, noon.Add(10*time.Second))
	expectEffects(t, "failed", effects, "signal terminated")
	if got := eventReasons(effects); got != "FailedPreStopHook" {
		t.Errorf("got the Events %s, want FailedPreStopHook", got)
	}
	expectEffects(t, "due", s.killDue(s.termination.epoch), "signal killed, wait 2s look")

	s = running()
	s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
	expectEffects(t, "finished at the last moment", s.hookFinished(hooked{epoch: 2}, noon.Add(29*time.Second)), "wait 2s killDue, signal terminated")

	s = running()
	s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
	expectEffects(t, "not finished in time", s.killDue(s.termination.epoch), "wait 2s killDue, signal terminated")
	expectEffects(t, "too late", s.hookFinished(hooked{epoch: 2}, noon.Add(31*time.Second)), "")
	expectEffects(t, "due", s.killDue(s.termination.epoch), "signal killed, wait 2s look")

	s = running()
	s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
	expectEffects(t, "the grace period drops to zero", s.stop(pod.Stop{}, noon), "signal killed, wait 2s look")
	effects = s.hookFinished(hooked{epoch: 2, err: errors.New("it was killed")}, noon)
	if expectEffects(t, "which cuts it short", effects, ""); len(effects) > 0 {
		t.Errorf("got the Events %s", eventReasons(effects))
	}
	expectEffects(t, "still there", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Running)}, noon.Add(time.Second)), "signal killed, wait 2s look")

	s = running()
	expectEffects(t, "signaled before the worker restarted", s.stop(pod.Stop{Grace: 3 * time.Second, Hooked: true, Signaled: true}, noon), "wait 3s killDue, report")

	s = running()
	expectEffects(t, "begun before the worker restarted", s.stop(pod.Stop{Grace: 3 * time.Second, Hooked: true}, noon), "wait 3s killDue, hook 2, report")
	expectEffects(t, "a repeated Stop", s.stop(pod.Stop{Grace: 3 * time.Second, Hooked: true}, noon), "")
	effects = s.killDue(s.termination.epoch)
	expectEffects(t, "the grace period expires", effects, "wait 2s killDue, signal terminated")
	if got := eventReasons(effects); got != "" {
		t.Errorf("repeated Events: %s, want none", got)
	}
	expectEffects(t, "a Stop after the signal", s.stop(pod.Stop{Grace: 3 * time.Second, Hooked: true}, noon), "wait 3s killDue")
}

// s.reason is the explanation for "troupe why". A hook's error can contain secrets, so it must be marked as log output,
// which only users with permission to read logs see.
func TestWhyShowsAHooksErrorOnlyAsLogOutput(t *testing.T) {
	s := launchedWithHooks(t)
	expectReason := func(code catalog.Code) {
		t.Helper()
		r := s.reason()
		if r.Code != code || why.VariantOf(r) != catalog.HookFailed || !strings.Contains(r.Text, "postStart hook failed: hunter2") {
			t.Errorf("got %v, want %s with the hook's error", r, code)
		}
		for _, p := range r.Parts {
			if strings.Contains(p.Text, "hunter2") && !phrase.IsLog(p) {
				t.Errorf("the hook's error is not restricted: %v", p)
			}
		}
	}
	// After three quick exits, the next one causes a back-off.
	s.restarts.streak = 3
	s.hookFinished(hooked{epoch: 1, err: errors.New("hunter2")}, noon)
	expectReason(catalog.Restarting)
	s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
	expectReason(catalog.CrashLoopBackOff)
}

// endlessHooks runs each hook until it is cancelled, and then sends its handler.
type endlessHooks chan *corev1.LifecycleHandler

func (cancelled endlessHooks) Hook(ctx context.Context, _ pod.Target, h *corev1.LifecycleHandler) error {
	<-ctx.Done()
	cancelled <- h
	return ctx.Err()
}

// The worker adopts a container whose postStart hook has to run again. Each hook waits for the checkpoint's timeout.
func TestPreStopCancelsARunningPostStart(t *testing.T) {
	config, p, cancelled := withHungDisk(nil), withHooks(), make(endlessHooks, 2)
	config.Hooks = cancelled
	actortest.Run(t, New(config), func(k *actortest.Kit) {
		k.Tell(pod.Run{Pod: p, Name: "c", Found: []container.Container{fact(0, container.Running)}, Checkpoint: pod.ContainerCheckpoint{PostStartPending: true}})
		k.Tell(pod.Enter{Number: 1})
		k.Advance(checkpointTimeout)
		k.Tell(pod.Stop{Grace: time.Minute})
		k.Advance(checkpointTimeout)
		if len(cancelled) != 1 || <-cancelled != p.Spec.Containers[0].Lifecycle.PostStart {
			t.Error("want only the postStart hook cancelled")
		}
	})
}

// Other hooks are overdue after two minutes.
func TestPreStopIsOverdueOnlyAfterItsGracePeriod(t *testing.T) {
	config := withHungDisk(nil)
	config.Hooks = make(endlessHooks, 1)
	actortest.Run(t, New(config), func(k *actortest.Kit) {
		k.Tell(pod.Run{Pod: withHooks(), Name: "c", Found: []container.Container{fact(0, container.Running)}})
		k.Tell(pod.Stop{Grace: time.Hour})
		k.Advance(59 * time.Minute)
		if calls := supervise.Calls(k.Root().ActorSystem()); len(calls) != 1 || calls[0].Overdue {
			t.Errorf("got the calls %+v, want only the hook, and not overdue", calls)
		}
	})
}

func TestPreStopThatInterruptsPostStartIsFollowedByTheSignal(t *testing.T) {
	s := launchedWithHooks(t)
	expectEffects(t, "stop", s.stop(pod.Stop{Grace: time.Minute}, noon), "wait 1m0s killDue, hook 2, report")
	expectEffects(t, "preStop has finished", s.hookFinished(hooked{epoch: 2}, noon), "signal terminated")
}
