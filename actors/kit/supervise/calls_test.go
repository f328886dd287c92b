package supervise_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

func TestACallStaysVisibleAfterItsActorHasStopped(t *testing.T) {
	subject := mailbox.Subject{Pod: "uid"}
	onStart := func(f func(actor.Context)) actor.Producer {
		return func() actor.Actor {
			return actor.ReceiveFunc(func(ctx actor.Context) {
				if _, ok := ctx.Message().(*actor.Started); ok {
					f(ctx)
				}
			})
		}
	}
	child := onStart(func(ctx actor.Context) {
		work := mailbox.Real().New()
		step.Go(ctx, work, "mount", step.ReportAfter(time.Minute), func(context.Context) any {
			time.Sleep(time.Hour)
			return nil
		})
		work.Cancel()
		ctx.Stop(ctx.Self())
	})
	parent := onStart(func(ctx actor.Context) {
		if _, err := supervise.Spawn(ctx, supervise.Leaf("app", "", child)); err != nil {
			t.Error(err)
		}
	})
	tree := func(*eventLog) supervise.Node {
		return supervise.Group("node", supervise.OneForOne, twoPerMinute, supervise.Leaf("pod", "", parent).For(subject))
	}
	run(t, tree, func(w *world) {
		time.Sleep(2 * time.Minute)
		if c := w.status("node/pod").OldestCall; c == nil || !c.Overdue || c.About != subject {
			t.Errorf("the supervisor's oldest call is %+v, want an overdue one about its pod", c)
		}
		isCounted := func(k supervise.Kind) bool {
			return k.Path == "node/pod/*" && k.OldestCall == 2*time.Minute && k.OverdueCalls == 1
		}
		if kinds := w.tree.Kinds(); !slices.ContainsFunc(kinds, isCounted) {
			t.Errorf("got %+v, want one overdue call of 2m for node/pod/*", kinds)
		}
		time.Sleep(time.Hour)
	})
}
