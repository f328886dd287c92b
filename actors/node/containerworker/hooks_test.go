package containerworker

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// withHooks returns a pod whose container has postStart and preStop hooks.
func withHooks() *corev1.Pod {
	p := object("")
	p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{}, PreStop: &corev1.LifecycleHandler{}}
	return p
}

// launchedWithHooks is a state whose container has been started.
func launchedWithHooks(t *testing.T) *state {
	t.Helper()
	s := fresh()
	s.run(pod.Run{Pod: withHooks(), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	expect(t, "launched", s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon), "report, hook 1")
	return s
}

func TestPostStartHook(t *testing.T) {
	s := launchedWithHooks(t)
	if got := statusLine(s); got != "#0 ContainerCreating" {
		t.Errorf("shows %s", got)
	}
	expect(t, "an old answer", s.hookFinished(hooked{epoch: 0}, noon), "")
	expect(t, "done", s.hookFinished(hooked{epoch: 1}, noon), "report")
	expect(t, "done twice", s.hookFinished(hooked{epoch: 1}, noon), "")
	if got := statusLine(s) + " " + readiness(s); got != "#0 running true true" {
		t.Errorf("shows %s", got)
	}

	s = launchedWithHooks(t)
	todo := s.hookFinished(hooked{epoch: 1, err: errors.New("no")}, noon)
	expect(t, "failed", todo, "report, wait 30s killDue, hook 2, report")
	if got := notes(todo); got != "FailedPostStartHook Killing" || s.termination.message != "FailedPostStartHook" {
		t.Errorf("notes %s, %s", got, s.termination.message)
	}
	expect(t, "the hook before its end", s.hookFinished(hooked{epoch: 2}, noon), "signal terminated")
	expect(t, "ended", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, launch u1.c.1")
	if got := statusLine(s); got != "#0 PostStartHookError after Completed" {
		t.Errorf("shows %s", got)
	}
	if s.buildReport().Heals {
		t.Error("its exit code counts")
	}

	s = launchedWithHooks(t)
	expect(t, "ended meanwhile", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, launch u1.c.1")
	expect(t, "late", s.hookFinished(hooked{epoch: 1, err: errors.New("no")}, noon), "")
}

func TestPostStartRunsAfterALostStartResponse(t *testing.T) {
	s := fresh()
	s.run(pod.Run{Pod: withHooks(), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	expect(t, "no answer", s.launched(launched{id: "u1.c.0", created: true, err: container.ErrGone}, noon), "inspect u1.c.0")
	todo := s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Running)}, noon)
	if expect(t, "it runs", todo, "report, hook 1"); notes(todo) != "Started" {
		t.Errorf("notes %s", notes(todo))
	}
}

// The termination may be what made the hook fail.
func TestAHookFailureDuringTerminationIsIgnored(t *testing.T) {
	s := launchedWithHooks(t)
	s.spec.Lifecycle.PreStop = nil
	expect(t, "stop", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "wait 30s killDue, signal terminated")
	todo := s.hookFinished(hooked{epoch: 1, err: errors.New("it was killed")}, noon)
	expect(t, "failed", todo, "report")
	if got := notes(todo); got != "" {
		t.Errorf("notes %s", got)
	}
	expect(t, "ended", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report")
	if v := s.buildReport(); !v.Stopped {
		t.Errorf("%s: got %+v, want Stopped", statusLine(s), v)
	}
}

// Until the hook finishes, the status must not suggest that the previous exit was final.
func TestAHookAfterARestart(t *testing.T) {
	s := fresh()
	p := withProbes(corev1.RestartPolicyOnFailure)
	p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{}}
	s.run(pod.Run{Pod: p, Name: "c", Found: []container.Container{fact(0, container.Running)}}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	s.probeResult(health(pod.Liveness, false), noon)
	s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	expect(t, "launched", s.launched(launched{id: "u1.c.1", created: true, observed: fact(1, container.Running)}, noon), "report, hook 1")
	if v := s.buildReport(); !v.Heals {
		t.Errorf("%s: got %+v, want Heals", statusLine(s), v)
	}
	s.hookFinished(hooked{epoch: 1}, noon)
	if v := s.buildReport(); v.Heals || statusLine(s) != "#1 running after Completed" {
		t.Errorf("%s: got %+v, want a running second attempt without Heals", statusLine(s), v)
	}
}

func TestPreStopHook(t *testing.T) {
	running := func() *state {
		s := launchedWithHooks(t)
		s.hookFinished(hooked{epoch: 1}, noon)
		return s
	}
	s := running()
	todo := s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
	expect(t, "stop", todo, "wait 30s killDue, hook 2, report")
	if got := notes(todo); got != "Killing" {
		t.Errorf("notes %s", got)
	}
	if v := s.buildReport(); !v.Hooked || v.Signaled {
		t.Errorf("got %+v, want Hooked and not Signaled", v)
	}
	expect(t, "again", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "")
	todo = s.hookFinished(hooked{epoch: 2, err: errors.New("no")}, noon.Add(10*time.Second))
	expect(t, "failed", todo, "signal terminated")
	if got := notes(todo); got != "FailedPreStopHook" {
		t.Errorf("notes %s", got)
	}
	expect(t, "due", s.killDue(s.termination.epoch), "signal killed, wait 2s look")

	s = running()
	s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
	expect(t, "through at the last moment", s.hookFinished(hooked{epoch: 2}, noon.Add(29*time.Second)), "wait 2s killDue, signal terminated")

	s = running()
	s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
	expect(t, "not through in time", s.killDue(s.termination.epoch), "wait 2s killDue, signal terminated")
	expect(t, "too late", s.hookFinished(hooked{epoch: 2}, noon.Add(31*time.Second)), "")
	expect(t, "due", s.killDue(s.termination.epoch), "signal killed, wait 2s look")

	s = running()
	s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
	expect(t, "at once after all", s.stop(pod.Stop{}, noon), "signal killed, wait 2s look")
	todo = s.hookFinished(hooked{epoch: 2, err: errors.New("it was killed")}, noon)
	if expect(t, "which cuts it short", todo, ""); len(todo) > 0 {
		t.Errorf("notes %s", notes(todo))
	}
	expect(t, "still there", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Running)}, noon.Add(time.Second)), "signal killed, wait 2s look")

	s = running()
	expect(t, "signalled in an earlier life", s.stop(pod.Stop{Grace: 3 * time.Second, Hooked: true, Signaled: true}, noon), "wait 3s killDue, report")

	s = running()
	expect(t, "begun in an earlier life", s.stop(pod.Stop{Grace: 3 * time.Second, Hooked: true}, noon), "wait 3s killDue, hook 2, report")
	expect(t, "told again", s.stop(pod.Stop{Grace: 3 * time.Second, Hooked: true}, noon), "")
	todo = s.killDue(s.termination.epoch)
	expect(t, "it has had its time", todo, "wait 2s killDue, signal terminated")
	if got := notes(todo); got != "" {
		t.Errorf("notes %s, and people were told in that life", got)
	}
	expect(t, "told after that", s.stop(pod.Stop{Grace: 3 * time.Second, Hooked: true}, noon), "wait 3s killDue")
}
