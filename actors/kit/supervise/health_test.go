package supervise_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

// These tests cover the statistics that "troupe actors" shows. run (supervise_test.go) starts a supervision tree in
// virtual time, so durations are exact. A Kind sums up the actors at one place in the tree.

// Messages for the slow actor.
type (
	sleep   time.Duration // block for this long
	pending struct{}      // start a slow background call and a timer
	late    struct{}
)

// slow returns an actor that blocks in Receive.
func slow() actor.Actor {
	work := mailbox.Real().New()
	return actor.ReceiveFunc(func(ctx actor.Context) {
		switch m := ctx.Message().(type) {
		case sleep:
			time.Sleep(time.Duration(m))
		case pending:
			work.After(ctx, time.Hour, late{})
			download(ctx, work)
		case *actor.Stopping, *actor.Restarting:
			work.Cancel()
		}
	})
}

func download(ctx actor.Context, work mailbox.Work) {
	work.Go(ctx, func(c context.Context) any {
		<-c.Done()
		return nil
	})
}

func slowTree(*eventLog) supervise.Node {
	return supervise.Group("node", supervise.OneForOne, twoPerMinute, supervise.Leaf("slow", "is slow", slow))
}

func TestHealthOfASlowActor(t *testing.T) {
	run(t, slowTree, func(w *world) {
		pid := w.system.NewLocalPID("node/slow")
		w.system.Root.Send(pid, sleep(time.Second))
		w.system.Root.Send(pid, sleep(3*time.Second))
		time.Sleep(400 * time.Millisecond)
		w.system.Root.Send(pid, late{})
		time.Sleep(200 * time.Millisecond)
		synctest.Wait()
		s := w.status("node/slow")
		if s.Mailbox != 2 || s.Oldest != 600*time.Millisecond || s.Handling != "supervise_test.sleep" || s.HandlingFor != 600*time.Millisecond || s.Handled != 0 {
			t.Errorf("got %+v, want two queued messages and one handled for 600ms", s)
		}
		time.Sleep(5 * time.Second)
		synctest.Wait()
		s = w.status("node/slow")
		if s.Mailbox != 0 || s.Oldest != 0 || s.Handling != "" || s.Handled != 3 || s.Busy != 4*time.Second ||
			s.Slowest != 3*time.Second || s.SlowestMessage != "supervise_test.sleep" {
			t.Errorf("got %+v, want three messages handled in 4s, the slowest in 3s", s)
		}
		var kind supervise.Kind
		for _, k := range w.tree.Kinds() {
			if k.Path == "node/slow" {
				kind = k
			}
		}
		if len(kind.Messages) != 2 || kind.Messages[1] != (supervise.MessageKind{Type: "supervise_test.sleep", Handled: 2, Busy: 4 * time.Second}) {
			t.Errorf("messages by type: %+v", kind.Messages)
		}
		// The first waited for nothing, the second a second, the third 3.6 s. Bucket 5 ends at 1 s, and bucket 6 at
		// 10 s (supervise.Bounds).
		if kind.Waited.Sum != 4600*time.Millisecond || kind.Waited.Counts[5] != 1 || kind.Waited.Counts[6] != 1 {
			t.Errorf("got the histogram %+v, want waits of 1s and 3.6s", kind.Waited)
		}
	})
}

func TestStatusListsPendingWork(t *testing.T) {
	run(t, slowTree, func(w *world) {
		w.tell("node/slow", pending{})
		p := w.status("node/slow").Pending
		if len(p) != 2 || !strings.HasPrefix(p[0].What, "supervise_test.download (health_test.go:") || !p[0].Due.IsZero() ||
			p[1].What != "supervise_test.late" || p[1].Due.Sub(p[1].Since) != time.Hour {
			t.Errorf("got %+v, want the background call and the one-hour timer", p)
		}
		w.tell("node/slow", "")
		if err := w.tree.Fail("node/slow"); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if s := w.status("node/slow"); s.Restarts != 1 || len(s.Pending) != 0 {
			t.Errorf("got %+v, want one restart and no pending work", s)
		}
	})
}

// Actors that come and go at run time count as one kind.
func TestKindsOfChildren(t *testing.T) {
	run(t, func(*eventLog) supervise.Node {
		parent := func() actor.Actor {
			return actor.ReceiveFunc(func(ctx actor.Context) {
				if name, ok := ctx.Message().(string); ok {
					if _, err := supervise.Spawn(ctx, supervise.Leaf(name, "", slow)); err != nil {
						panic(err)
					}
				}
			})
		}
		return supervise.Group("node", supervise.OneForOne, twoPerMinute, supervise.Family("pods", "", twoPerMinute, parent))
	}, func(w *world) {
		for _, name := range []string{"a", "b", "c"} {
			w.tell("node/pods", name)
		}
		var paths []string
		for _, k := range w.tree.Kinds() {
			paths = append(paths, k.Path)
			if k.Path == "node/pods/*" && k.Actors[supervise.Active] != 3 {
				t.Errorf("got %+v, want three active actors", k)
			}
		}
		if got := strings.Join(paths, " "); got != "node node/pods node/pods/*" {
			t.Errorf("got the kinds %q, want one kind for all children of node/pods", got)
		}
	})
}
