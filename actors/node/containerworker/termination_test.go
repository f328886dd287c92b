package containerworker

import (
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// In a report, Stopped means that the container has stopped for good, and Over that its restart policy allows no
// restart. In runningState (state_test.go), attempt 0 of container c, "u1.c.0", is running; "" is the default restart
// policy, Always. The effect "report" sends the status, "#RESTARTS STATE after LAST-STATE". The timer killDue ends the
// grace period, "look" verifies a SIGKILL after 2 s, and "insist" repeats a failed signal after 500 ms. An epoch tells
// a current timer from a stale one.

func TestStop(t *testing.T) {
	t.Run("signal, then kill", func(t *testing.T) {
		s := runningState(t, "")
		effects := s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
		expectEffects(t, "stop", effects, "wait 30s killDue, signal terminated")
		if got := eventReasons(effects); got != "Killing" {
			t.Errorf("got the Events %s, want Killing", got)
		}
		expectEffects(t, "arrived", s.signaled(signaled{id: "u1.c.0"}), "report")
		if v := s.buildReport(); !v.Signaled || v.Stopped {
			t.Errorf("got %+v, want Signaled and not Stopped", v)
		}
		// Once the signal has been delivered, every Stop gets a report.
		expectEffects(t, "again", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "report")
		expectEffects(t, "shorter", s.stop(pod.Stop{Grace: 5 * time.Second}, noon), "wait 5s killDue, report")
		expectEffects(t, "the first timer", s.killDue(s.termination.epoch-1), "")
		expectEffects(t, "due", s.killDue(s.termination.epoch), "signal killed, wait 2s look")
		expectEffects(t, "still there", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Running)}, noon.Add(7*time.Second)), "signal killed, wait 2s look")
		expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report")
		if v := s.buildReport(); !v.Stopped || !v.Signaled || v.Over {
			t.Errorf("got %+v, want Stopped and Signaled, but not Over", v)
		}
		expectEffects(t, "nothing starts any more", s.enter(pod.Enter{Number: 9}), "")
	})
	t.Run("its own signal", func(t *testing.T) {
		s := runningState(t, "")
		s.observed.StopSignal = syscall.SIGQUIT
		expectEffects(t, "stop", s.stop(pod.Stop{Grace: time.Second}, noon), "wait 1s killDue, signal quit")
	})
	t.Run("without a grace period", func(t *testing.T) {
		expectEffects(t, "stop", runningState(t, "").stop(pod.Stop{}, noon), "signal killed, wait 2s look")
	})
	t.Run("signaled before the worker restarted", func(t *testing.T) {
		effects := runningState(t, "").stop(pod.Stop{Grace: 3 * time.Second, Signaled: true}, noon)
		expectEffects(t, "stop", effects, "wait 3s killDue, report")
		if got := eventReasons(effects); got != "" {
			t.Errorf("got the Events %s, want none", got)
		}
	})
	t.Run("a signal that is lost is sent again", func(t *testing.T) {
		s := runningState(t, "")
		s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
		expectEffects(t, "lost", s.signaled(signaled{id: "u1.c.0", err: container.ErrGone}), "wait 500ms insist")
		expectEffects(t, "again", s.retrySignal(s.termination.epoch, noon.Add(time.Second)), "signal terminated")
		expectEffects(t, "gone meanwhile", s.signaled(signaled{id: "u1.c.0", err: container.ErrNotFound}), "inspect u1.c.0")
	})
	t.Run("during creation", func(t *testing.T) {
		s := idleState()
		s.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
		s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
		s.enter(pod.Enter{Number: 1})
		expectEffects(t, "stop", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "")
		expectEffects(t, "created", s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon.Add(10*time.Second)),
			"report, wait 20s killDue, signal terminated")
	})
	t.Run("results and retries of a signal are ignored after the exit", func(t *testing.T) {
		s := runningState(t, "")
		s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
		epoch := s.termination.epoch
		exit(s, 0, noon)
		expectEffects(t, "the result", s.signaled(signaled{id: "u1.c.0", err: container.ErrGone}), "")
		expectEffects(t, "the retry", s.retrySignal(epoch, noon), "")
	})
	t.Run("before creation", func(t *testing.T) {
		s := idleState()
		s.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
		expectEffects(t, "stop", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "report")
		expectEffects(t, "image", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "")
		if v := s.buildReport(); !v.Stopped || !v.Signaled {
			t.Errorf("got %+v, want Stopped and Signaled", v)
		}
	})
	t.Run("in its back-off it shows how it ended", func(t *testing.T) {
		s := runningState(t, "")
		// After three quick exits, the next one causes a back-off.
		s.restarts.streak = 3
		s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
		if got, want := statusLine(s), "#0 CrashLoopBackOff after Completed"; got != want {
			t.Errorf("got the status %q, want %q", got, want)
		}
		epoch := s.epoch
		expectEffects(t, "stop", s.stop(pod.Stop{}, noon), "report")
		expectEffects(t, "its timer", s.retry(epoch), "")
		if got, want := statusLine(s), "#0 Completed"; got != want {
			t.Errorf("got the status %q, want %q", got, want)
		}
	})
}

// Leave stops a container because its sandbox is being replaced, and Enter starts it in the next. Both are numbered.
// A report's Left confirms a Leave, and Lost names an Enter whose sandbox was missing.
func TestLeave(t *testing.T) {
	s := runningState(t, "")
	expectEffects(t, "leave", s.leave(pod.Leave{Number: 2, Grace: time.Second}, noon), "wait 1s killDue, signal terminated")
	if s.buildReport().Left != 0 {
		t.Error("Left is reported while the container runs")
	}
	expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report")
	if v := s.buildReport(); v.Left != 2 || !v.Ending {
		t.Errorf("got %+v, want Left 2, and Ending until the next sandbox", v)
	}
	expectEffects(t, "in another sandbox", s.enter(pod.Enter{Number: 3}), "launch u1.c.1")

	t.Run("one that has ended for good stays so", func(t *testing.T) {
		s := runningState(t, corev1.RestartPolicyNever)
		s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
		expectEffects(t, "leave", s.leave(pod.Leave{Number: 2}, noon), "report")
		if v := s.buildReport(); v.Left != 2 || !v.Over {
			t.Errorf("got %+v, want Over, with Left 2", v)
		}
		expectEffects(t, "enter", s.enter(pod.Enter{Number: 3}), "")
	})
	t.Run("a restart of all containers includes one that has completed", func(t *testing.T) {
		s := runningState(t, corev1.RestartPolicyNever)
		exit(s, 0, noon)
		s.leave(pod.Leave{Number: 2, Again: true}, noon)
		expectEffects(t, "enter", s.enter(pod.Enter{Number: 3}), "launch u1.c.1")
	})
	t.Run("a permanent stop takes precedence", func(t *testing.T) {
		s := runningState(t, "")
		s.stop(pod.Stop{Grace: time.Minute}, noon)
		s.leave(pod.Leave{Number: 2, Grace: time.Minute}, noon)
		if exit(s, 0, noon); !s.buildReport().Stopped {
			t.Errorf("got %+v, want Stopped", s.buildReport())
		}
	})
	t.Run("during creation", func(t *testing.T) {
		s := idleState()
		s.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
		s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
		s.enter(pod.Enter{Number: 1})
		expectEffects(t, "leave", s.leave(pod.Leave{Number: 2, Grace: time.Second}, noon), "")
		s.launched(launched{id: "u1.c.0", err: container.ErrNotReady}, noon)
		expectEffects(t, "in another sandbox", s.enter(pod.Enter{Number: 3}), "launch u1.c.0")
		s.launched(launched{id: "u1.c.0", observed: fact(0, container.Running)}, noon)
		expectEffects(t, "stop, much later", s.stop(pod.Stop{Grace: time.Minute}, noon.Add(time.Hour)), "wait 1m0s killDue, signal terminated")
	})
	t.Run("the next sandbox comes first", func(t *testing.T) {
		s := runningState(t, "")
		s.leave(pod.Leave{Number: 2, Grace: time.Second}, noon)
		expectEffects(t, "enter", s.enter(pod.Enter{Number: 3}), "")
		expectEffects(t, "exited", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, launch u1.c.1")
	})
	t.Run("its sandbox is not there", func(t *testing.T) {
		s := idleState()
		s.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
		s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
		s.enter(pod.Enter{Number: 7})
		expectEffects(t, "the launch fails", s.launched(launched{id: "u1.c.0", err: container.ErrNotReady}, noon), "report")
		if s.buildReport().Lost != 7 {
			t.Errorf("got %+v, want Lost 7", s.buildReport())
		}
	})
}

// The message was meant for the previous instance, and the pod worker repeats it after pod.Run.
func TestAStopBeforeRunDoesNotPreventAdoption(t *testing.T) {
	s := idleState()
	s.stop(pod.Stop{}, noon)
	effects := s.run(pod.Run{Pod: podWithPolicy(""), Name: "c", Found: []container.Container{fact(0, container.Running)}}, noon)
	expectEffects(t, "run", effects, "report, inspect u1.c.0")
}

// HoldSignal starts a sidecar's preStop hook ("hook 2") while other containers still run. A second Stop releases the
// signal. The grace period is 30 s.
func TestASidecarsSignalWaitsForItsRelease(t *testing.T) {
	held := func() *state {
		s := launchedWithHooks(t)
		s.hookFinished(hooked{epoch: 1}, noon)
		expectEffects(t, "held", s.stop(pod.Stop{Grace: 30 * time.Second, HoldSignal: true}, noon), "wait 30s killDue, hook 2, report")
		return s
	}
	early, late := noon.Add(10*time.Second), noon.Add(30*time.Second)

	s := held()
	expectEffects(t, "the hook finishes first", s.hookFinished(hooked{epoch: 2}, noon), "")
	expectEffects(t, "released after the hook", s.stop(pod.Stop{Grace: 20 * time.Second}, early), "wait 20s killDue, signal terminated")

	s = held()
	expectEffects(t, "released during the hook", s.stop(pod.Stop{Grace: 20 * time.Second}, early), "")
	expectEffects(t, "the hook finishes last", s.hookFinished(hooked{epoch: 2}, early), "signal terminated")

	s = held()
	expectEffects(t, "released after the hook's time", s.stop(pod.Stop{Grace: minGrace}, late), "wait 2s killDue, signal terminated")
}
