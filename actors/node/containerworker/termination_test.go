package containerworker

import (
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestStop(t *testing.T) {
	t.Run("signal, then kill", func(t *testing.T) {
		s := started(t, "")
		todo := s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
		expect(t, "stop", todo, "wait 30s killDue, signal terminated")
		if got := notes(todo); got != "Killing" {
			t.Errorf("notes %s", got)
		}
		expect(t, "arrived", s.signaled(signaled{id: "u1.c.0"}), "report")
		if v := s.buildReport(); !v.Signaled || v.Stopped {
			t.Errorf("got %+v, want Signaled and not Stopped", v)
		}
		expect(t, "again", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "report")
		expect(t, "shorter", s.stop(pod.Stop{Grace: 5 * time.Second}, noon), "wait 5s killDue, report")
		expect(t, "the first timer", s.killDue(s.termination.epoch-1), "")
		expect(t, "due", s.killDue(s.termination.epoch), "signal killed, wait 2s look")
		expect(t, "still there", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Running)}, noon.Add(7*time.Second)), "signal killed, wait 2s look")
		expect(t, "ended", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report")
		if v := s.buildReport(); !v.Stopped || !v.Signaled || v.Over {
			t.Errorf("got %+v, want Stopped and Signaled, but not Over", v)
		}
		expect(t, "nothing starts any more", s.enter(pod.Enter{Number: 9}), "")
	})
	t.Run("its own signal", func(t *testing.T) {
		s := started(t, "")
		s.observed.StopSignal = syscall.SIGQUIT
		expect(t, "stop", s.stop(pod.Stop{Grace: time.Second}, noon), "wait 1s killDue, signal quit")
	})
	t.Run("at once", func(t *testing.T) {
		expect(t, "stop", started(t, "").stop(pod.Stop{}, noon), "signal killed, wait 2s look")
	})
	t.Run("signalled in an earlier life", func(t *testing.T) {
		todo := started(t, "").stop(pod.Stop{Grace: 3 * time.Second, Signaled: true}, noon)
		expect(t, "stop", todo, "wait 3s killDue, report")
		if got := notes(todo); got != "" {
			t.Errorf("notes %s", got)
		}
	})
	t.Run("a signal that is lost is sent again", func(t *testing.T) {
		s := started(t, "")
		s.stop(pod.Stop{Grace: 30 * time.Second}, noon)
		expect(t, "lost", s.signaled(signaled{id: "u1.c.0", err: container.ErrGone}), "wait 500ms insist")
		expect(t, "again", s.retrySignal(s.termination.epoch, noon.Add(time.Second)), "signal terminated")
		expect(t, "gone meanwhile", s.signaled(signaled{id: "u1.c.0", err: container.ErrNotFound}), "inspect u1.c.0")
	})
	t.Run("while it is being made", func(t *testing.T) {
		s := fresh()
		s.run(pod.Run{Pod: object(""), Name: "c"}, noon)
		s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
		s.enter(pod.Enter{Number: 1})
		expect(t, "stop", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "")
		expect(t, "made", s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon.Add(10*time.Second)),
			"report, wait 20s killDue, signal terminated")
	})
	t.Run("before it is made", func(t *testing.T) {
		s := fresh()
		s.run(pod.Run{Pod: object(""), Name: "c"}, noon)
		expect(t, "stop", s.stop(pod.Stop{Grace: 30 * time.Second}, noon), "report")
		expect(t, "image", s.imageFound(pod.ImageFound{Name: "app:1"}, noon), "")
		if v := s.buildReport(); !v.Stopped || !v.Signaled {
			t.Errorf("got %+v, want Stopped and Signaled", v)
		}
	})
	t.Run("in its back-off it shows how it ended", func(t *testing.T) {
		s := started(t, "")
		s.restarts.streak = 3
		s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
		if got := statusLine(s); got != "#0 CrashLoopBackOff after Completed" {
			t.Errorf("shows %s", got)
		}
		epoch := s.epoch
		expect(t, "stop", s.stop(pod.Stop{}, noon), "report")
		expect(t, "its timer", s.retry(epoch), "")
		if got := statusLine(s); got != "#0 Completed" {
			t.Errorf("shows %s", got)
		}
	})
}

func TestLeave(t *testing.T) {
	s := started(t, "")
	expect(t, "leave", s.leave(pod.Leave{Number: 2, Grace: time.Second}, noon), "wait 1s killDue, signal terminated")
	if s.buildReport().Left != 0 {
		t.Error("it runs, and says it has left")
	}
	expect(t, "ended", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report")
	if s.buildReport().Left != 2 {
		t.Errorf("left %d", s.buildReport().Left)
	}
	expect(t, "in another sandbox", s.enter(pod.Enter{Number: 3}), "launch u1.c.1")

	t.Run("one that has ended for good stays so", func(t *testing.T) {
		s := started(t, corev1.RestartPolicyNever)
		s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
		expect(t, "leave", s.leave(pod.Leave{Number: 2}, noon), "report")
		if v := s.buildReport(); v.Left != 2 || !v.Over {
			t.Errorf("got %+v, want Over, with Left 2", v)
		}
		expect(t, "enter", s.enter(pod.Enter{Number: 3}), "")
	})
	t.Run("while it is being made", func(t *testing.T) {
		s := fresh()
		s.run(pod.Run{Pod: object(""), Name: "c"}, noon)
		s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
		s.enter(pod.Enter{Number: 1})
		expect(t, "leave", s.leave(pod.Leave{Number: 2, Grace: time.Second}, noon), "")
		s.launched(launched{id: "u1.c.0", err: container.ErrNotReady}, noon)
		expect(t, "in another sandbox", s.enter(pod.Enter{Number: 3}), "launch u1.c.0")
		s.launched(launched{id: "u1.c.0", observed: fact(0, container.Running)}, noon)
		expect(t, "stop, much later", s.stop(pod.Stop{Grace: time.Minute}, noon.Add(time.Hour)), "wait 1m0s killDue, signal terminated")
	})
	t.Run("the next sandbox comes first", func(t *testing.T) {
		s := started(t, "")
		s.leave(pod.Leave{Number: 2, Grace: time.Second}, noon)
		expect(t, "enter", s.enter(pod.Enter{Number: 3}), "")
		expect(t, "ended", s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon), "report, launch u1.c.1")
	})
	t.Run("its sandbox is not there", func(t *testing.T) {
		s := fresh()
		s.run(pod.Run{Pod: object(""), Name: "c"}, noon)
		s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
		s.enter(pod.Enter{Number: 7})
		expect(t, "answer", s.launched(launched{id: "u1.c.0", err: container.ErrNotReady}, noon), "report")
		if s.buildReport().Lost != 7 {
			t.Errorf("got %+v, want Lost 7", s.buildReport())
		}
	})
}
