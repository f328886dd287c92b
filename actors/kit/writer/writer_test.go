package writer_test

import (
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// beginner is an actor that waits for its first Synced, and tells its parent.
type beginner struct {
	writer *writer.Writer
	work   mailbox.Work
}

func (b *beginner) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		b.writer.Sync(ctx)
	case *command.Synced:
		if b.writer.Synced() {
			ctx.Send(ctx.Parent(), "begun")
		}
	case writer.Retry:
		b.writer.Retry(ctx, m)
	case *command.Committed:
		if _, _, _, ok := b.writer.Committed(ctx, m); ok {
			b.writer.Commit(ctx)
		}
	case *actor.Stopping:
		b.work.Cancel()
	case string:
		b.writer.Commit(ctx)
	}
}

func TestALostSyncIsRetried(t *testing.T) {
	const registry = "control/registry"
	var k *actortest.Kit
	work := mailbox.Real().New()
	actortest.Run(t, func() actor.Actor {
		return &beginner{writer.New(func() *actor.PID { return k.PID(registry) }, work), work}
	}, func(kit *actortest.Kit) {
		k = kit
		asked := 0
		k.Play(registry, func(ctx actor.Context) {
			if asked++; asked > 1 { // the first request is lost, as in a registry restart
				ctx.Respond(&command.Synced{})
			}
		})
		k.Start()
		k.Advance(time.Second)
		if heard := k.Heard(); len(heard) != 1 {
			t.Errorf("after a second: %v", heard)
		}
		k.Advance(time.Minute)
		if asked != 2 {
			t.Errorf("asked %d times", asked)
		}
	})
}

// A commit is retried with backoff until the registry accepts it.
func TestACommitIsRetriedWithBackoff(t *testing.T) {
	const registry = "control/registry"
	var k *actortest.Kit
	work := mailbox.Real().New()
	actortest.Run(t, func() actor.Actor {
		return &beginner{writer.New(func() *actor.PID { return k.PID(registry) }, work), work}
	}, func(kit *actortest.Kit) {
		k = kit
		asked, takes := 0, false
		k.Play(registry, func(ctx actor.Context) {
			switch m := ctx.Message().(type) {
			case *command.Sync:
				ctx.Respond(&command.Synced{})
			case *command.Commit:
				if asked++; takes {
					takes = false
					ctx.Respond(&command.Committed{ID: m.ID})
					return
				}
				ctx.Respond(&command.Committed{ID: m.ID, Err: journal.ErrUnknownOutcome})
			}
		})
		k.Start()
		k.Tell("write")
		for _, c := range []struct {
			d    time.Duration
			want int
		}{{600 * time.Millisecond, 2}, {time.Second, 3}, {20 * time.Second, 13}} {
			if k.Advance(c.d); asked != c.want {
				t.Errorf("asked %d times, want %d", asked, c.want)
			}
		}
		for takes = true; takes; {
			k.Advance(100 * time.Millisecond)
		}
		asked = 0
		if k.Advance(600 * time.Millisecond); asked != 1 {
			t.Errorf("after one was taken, the next is repeated %d times soon", asked)
		}
	})
}
