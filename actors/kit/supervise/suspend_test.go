package supervise_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

// run and the scripted actors, which panic on a crash message, are in supervise_test.go. Time is virtual.

// A Family suspends a child that exceeds its restart limit, and shows it as Failed. The delay until its retry
// doubles from a second to two minutes, and resets once the child has stayed healthy.
func TestRetryDelayGrowsAndResets(t *testing.T) {
	const path = "node/pods/x"
	run(t, func(j *eventLog) supervise.Node {
		return supervise.Group("node", supervise.OneForOne, twoPerMinute, supervise.Family("pods", "", supervise.LeafBudget, j.scripted("pods")))
	}, func(w *world) {
		after := func(d time.Duration, want supervise.State) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			if got := w.status(path).State; got != want {
				t.Fatalf("after %s: %s, want %s", d, got, want)
			}
		}
		useUpLimit := func() {
			for range supervise.LeafBudget.Restarts {
				w.tell(path, crash{"boom"})
				after(0, supervise.Active)
			}
		}
		w.tell("node/pods", spawn{supervise.Leaf("x", "", w.events.scripted("x"))})
		useUpLimit()
		// The child must be suspended until one nanosecond before each delay ends.
		for _, seconds := range []time.Duration{1, 2, 4, 8, 16, 32, 64, 120, 120, 120, 120, 120, 120} {
			w.tell(path, crash{"boom"})
			after(seconds*time.Second-1, supervise.Failed)
			after(1, supervise.Active)
		}
		after(2*time.Minute, supervise.Active)
		useUpLimit()

		// The timer of a suspension that was ended manually does not shorten the next one.
		w.tell(path, crash{"boom"})
		if err := w.tree.Fail(path); err != nil {
			t.Fatal(err)
		}
		w.tell(path, crash{"boom"})
		after(time.Second, supervise.Failed)
		after(time.Second, supervise.Active)
		if s := w.status(path).Supervision; s.AtLimit != supervise.Suspend || s.Supervisor != "node/pods" {
			t.Errorf("got %+v, want suspension by node/pods at the limit", s)
		}
	})
}

// Each supervisor allows two restarts. Every third failure of a therefore escalates to edge, and the ninth to the
// root. Supervision tells in advance what will happen at the limit.
func TestEscalationsAreCountedAndPredicted(t *testing.T) {
	const path = "node/edge/a"
	run(t, func(j *eventLog) supervise.Node {
		return supervise.Group("node", supervise.OneForOne, twoPerMinute, supervise.Group("edge", supervise.RestForOne, twoPerMinute, supervise.Leaf("a", "", j.scripted("a"))))
	}, func(w *world) {
		for i := range 8 {
			want := supervise.Supervision{Supervisor: "node/edge", Strategy: supervise.RestForOne, Budget: twoPerMinute, RestartsLeft: 2 - i%3}
			if i >= 6 {
				want.AtLimit = supervise.FailTree
			}
			if got := w.status(path).Supervision; got != want {
				t.Errorf("after %d failures: %+v, want %+v", i, got, want)
			}
			w.tell(path, crash{fmt.Sprint(i)})
		}
		for _, k := range w.tree.Kinds() {
			if want := map[string]int{"node/edge": 2, path: 8}[k.Path]; k.Failures != want {
				t.Errorf("%s: %d failures, want %d", k.Path, k.Failures, want)
			}
		}
		if recent := w.status(path).RecentFailures; len(recent) != 5 || recent[0].Reason != "7" || recent[4].Reason != "3" {
			t.Errorf("got %+v, want the last five failures, newest first", recent)
		}
		w.tell(path, crash{"last"})
		if len(w.rootFailures) != 1 {
			t.Errorf("failures of the root: %v, want 1", w.rootFailures)
		}
	})
}
