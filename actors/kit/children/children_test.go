package children_test

import (
	"slices"
	"testing"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/children"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

// action runs inside the supervisor.
type action func(actor.Context, *children.Table[string])

// newSupervisor returns an actor that reports its children's replies and removals to its parent.
func newSupervisor() actor.Actor {
	var table children.Table[string]
	return actor.ReceiveFunc(func(ctx actor.Context) {
		switch m := ctx.Message().(type) {
		case action:
			m(ctx, &table)
		case string:
			ctx.Send(ctx.Parent(), m+" from "+table.Sender(ctx))
		case *actor.Terminated:
			if key, ok := table.Remove(m.Who); ok {
				ctx.Send(ctx.Parent(), "removed "+key)
			}
		case *actor.Stopping, *actor.Restarting:
			table.Close()
		}
	})
}

func newEcho() actor.Actor {
	return actor.ReceiveFunc(func(ctx actor.Context) {
		if text, ok := ctx.Message().(string); ok {
			ctx.Request(ctx.Parent(), text)
		}
	})
}

func start(key string) action {
	return func(ctx actor.Context, table *children.Table[string]) {
		table.Start(ctx, key, supervise.Leaf("child-"+key, "echoes", newEcho))
	}
}

func send(key, text string) action {
	return func(ctx actor.Context, table *children.Table[string]) { table.Send(ctx, key, text) }
}

func expectReports(t *testing.T, k *actortest.Kit, want ...any) {
	t.Helper()
	if got := k.Messages(""); !slices.Equal(got, want) {
		t.Errorf("the supervisor reported %q, want %q", got, want)
	}
}

func TestMessagesAreRoutedByKey(t *testing.T) {
	actortest.Run(t, newSupervisor, func(k *actortest.Kit) {
		k.Tell(start("a"))
		k.Tell(start("b"))
		k.Tell(send("b", "hello"))
		k.Tell(send("missing", "hello"))
		k.Tell("anonymous")
		expectReports(t, k, "hello from b", "anonymous from ")
	})
}

func TestAStoppingChildKeepsItsKeyUntilItHasTerminated(t *testing.T) {
	actortest.Run(t, newSupervisor, func(k *actortest.Kit) {
		k.Tell(start("a"))
		k.Tell(action(func(ctx actor.Context, table *children.Table[string]) {
			table.Stop(ctx, "a")
			table.Stop(ctx, "missing")
			table.Send(ctx, "a", "too late")
			if !table.Has("a") || table.Running("a") {
				t.Errorf("Has is %t and Running is %t, want true and false", table.Has("a"), table.Running("a"))
			}
		}))
		k.Tell(action(func(_ actor.Context, table *children.Table[string]) {
			if table.Len() != 0 {
				t.Errorf("the table holds %q, want nothing", table.Keys())
			}
		}))
		k.Tell(start("a"))
		k.Tell(send("a", "hello"))
		expectReports(t, k, "removed a", "hello from a")
	})
}

func TestChildrenThatStopWithTheirSupervisorAreNotReported(t *testing.T) {
	actortest.Run(t, newSupervisor, func(k *actortest.Kit) {
		k.Tell(start("a"))
		k.Crash()
		expectReports(t, k)
	})
}
