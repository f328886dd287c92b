package supervise_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// The messages of this test's actors.
type (
	changed struct{ by tracing.Context } // something changed, which is traced
	fetch   struct{ _ []string }         // not comparable
	fetched struct{}
	idle    struct{}
)

// A trace follows a change through a request, background work, the reply and a spawned child. An untraced
// message creates no span.
func TestATraceGoesFromActorToActor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		system := supervise.NewSystem(nil)
		spans := tracing.New(time.Now, nil)
		store := func() actor.Actor {
			work := mailbox.Real().New()
			var to *actor.PID
			return actor.ReceiveFunc(func(ctx actor.Context) {
				switch ctx.Message().(type) {
				case fetch:
					to = ctx.Sender()
					read(ctx, work)
				case fetched:
					ctx.Send(to, fetched{})
				}
			})
		}
		asker := func() actor.Actor {
			children := 0
			return actor.ReceiveFunc(func(ctx actor.Context) {
				switch m := ctx.Message().(type) {
				case changed:
					tracing.Follow(ctx, m.by)
					ctx.Request(system.NewLocalPID("node/store"), fetch{})
					ctx.Send(system.NewLocalPID("node/store"), idle{})
				case fetched:
					children++
					if _, err := supervise.Spawn(ctx, supervise.Leaf(fmt.Sprint("child-", children), "", child)); err != nil {
						panic(err)
					}
				}
			})
		}
		tree, err := supervise.Start(system, supervise.Group("node", supervise.OneForOne, twoPerMinute,
			supervise.Leaf("store", "", store), supervise.Leaf("asker", "", asker)), supervise.Options{Spans: spans})
		if err != nil {
			t.Fatal(err)
		}
		<-tree.Ready()
		root := spans.Begin()
		system.Root.Send(system.NewLocalPID("node/asker"), changed{root})
		time.Sleep(time.Second)
		system.Root.Send(system.NewLocalPID("node/asker"), changed{}) // which is not traced
		time.Sleep(time.Minute)
		synctest.Wait()
		tree.Stop()
		system.Shutdown()

		names := map[[8]byte]string{root.Span: "the change"}
		all := spans.Of(root.Trace)
		for _, s := range all {
			names[s.Span] = s.Who + " " + s.What
		}
		var got []string
		for _, s := range all {
			got = append(got, fmt.Sprintf("%s %s because of %s, %s", s.Who, s.What, names[s.Parent], s.End.Sub(s.Begin)))
		}
		slices.Sort(got)
		// Each span reads "ACTOR MESSAGE because of PARENT, DURATION". The background work in read takes 2 s, and its
		// span is named after its result, fetched. A handler that causes nothing, as for idle, has no span.
		want := []string{
			"node/asker supervise_test.fetched because of node/store supervise_test.fetched, 0s",
			"node/asker/child-1 actor.Started because of node/asker supervise_test.fetched, 0s",
			"node/asker/child-1 supervise_test.fetched because of node/asker/child-1 actor.Started, 2s",
			"node/store supervise_test.fetch because of the change, 0s",
			"node/store supervise_test.fetched because of node/store supervise_test.fetch, 2s",
			"node/store supervise_test.fetched because of node/store supervise_test.fetched, 0s",
		}
		if !slices.Equal(got, want) {
			t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	})
}

func child() actor.Actor {
	work := mailbox.Real().New()
	return actor.ReceiveFunc(func(ctx actor.Context) {
		if _, ok := ctx.Message().(*actor.Started); ok {
			read(ctx, work)
		}
	})
}

func read(ctx actor.Context, work mailbox.Work) {
	work.Go(ctx, func(context.Context) any {
		time.Sleep(2 * time.Second)
		return fetched{}
	})
}
