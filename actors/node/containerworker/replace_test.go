package containerworker

import (
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// When its image changes, a container is replaced. Its exit is not reported for up to a second (the timer
// replaceOverdue), so a quick replacement never makes the pod unready. runningState (state_test.go) runs app:1 as
// attempt 0, "u1.c.0", without probes. The effect "report" sends the status, which reads "#RESTARTS STATE after
// LAST-STATE". killDue ends the default grace period of 30 s, and "find" requests an image with a timeout of 10 s. The
// argument of replaceOverdue is the successor's attempt number.
func TestStatusWhileTheImageIsReplaced(t *testing.T) {
	p := podWithPolicy("")
	p.Spec.Containers[0].Image = "app:2"
	exited := inspected{id: "u1.c.0", observed: fact(0, container.Exited)}
	stopped := func(t *testing.T) *state {
		s := runningState(t, "")
		expectEffects(t, "revised", s.revise(pod.Revise{Pod: p}, noon), "wait 30s killDue, signal terminated")
		expectEffects(t, "exited", s.inspected(exited, noon), "find app:2, wait 10s unanswered, wait 1s replaceOverdue")
		return s
	}
	t.Run("a quick start reports only the new container", func(t *testing.T) {
		s := stopped(t)
		expectEffects(t, "found", s.imageFound(pod.ImageFound{Name: "app:2"}, noon), "launch u1.c.1")
		successor := fact(1, container.Running, func(c *container.Container) { c.Hash = pod.Hash(&p.Spec.Containers[0]) })
		expectEffects(t, "launched", s.launched(launched{id: "u1.c.1", created: true, observed: successor}, noon), "report")
		if got := statusLine(s); got != "#1 running after Completed" || !s.buildReport().Status.Ready {
			t.Errorf("got the status %s, ready %t", got, s.buildReport().Status.Ready)
		}
		expectEffects(t, "timer", s.replaceOverdue(1), "")
	})
	t.Run("a slow start reports the exit", func(t *testing.T) {
		s := stopped(t)
		expectEffects(t, "timer", s.replaceOverdue(1), "report")
		if got := statusLine(s); got != "#0 Completed" || s.buildReport().Status.Ready {
			t.Errorf("got the status %s, ready %t", got, s.buildReport().Status.Ready)
		}
	})
	t.Run("a failure is reported immediately", func(t *testing.T) {
		expectEffects(t, "not found", stopped(t).imageFound(pod.ImageFound{Name: "app:2", Err: container.ErrNotFound}, noon), "report")
	})
	t.Run("a deletion is reported immediately", func(t *testing.T) {
		expectEffects(t, "stop", stopped(t).stop(pod.Stop{}, noon), "report")
	})
	t.Run("with probes the exit is reported immediately", func(t *testing.T) {
		s, revised := runningWithProbes(t, ""), withProbes("")
		revised.Spec.Containers[0].Image = "app:2"
		s.revise(pod.Revise{Pod: revised}, noon)
		expectEffects(t, "exited", s.inspected(exited, noon), "report, find app:2, wait 10s unanswered")
	})
}
