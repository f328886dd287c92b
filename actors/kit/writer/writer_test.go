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

// A Writer sends an actor's commits to the registry, the actor that orders all writes, which the tests fake. A Sync
// waits for earlier writes. Both are retried until the outcome is known.

// client is an actor that syncs at startup and then notifies its parent. After any string, it sends one commit after
// another.
type client struct {
	writer *writer.Writer
	work   mailbox.Work
}

func (b *client) Receive(ctx actor.Context) {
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

// A Sync is sent again after a second without a reply.
func TestALostSyncIsRetried(t *testing.T) {
	const registry = "control/registry"
	var k *actortest.Kit
	work := mailbox.Real().New()
	actortest.Run(t, func() actor.Actor {
		return &client{writer.New(func() *actor.PID { return k.PID(registry) }, work), work}
	}, func(kit *actortest.Kit) {
		k = kit
		requests := 0
		k.Play(registry, func(ctx actor.Context) {
			if requests++; requests > 1 { // the first request is lost, as in a registry restart
				ctx.Respond(&command.Synced{})
			}
		})
		k.Start()
		k.Advance(time.Second)
		if heard := k.Heard(); len(heard) != 1 {
			t.Errorf("the parent's messages after a second: %v, want 1", heard)
		}
		k.Advance(time.Minute)
		if requests != 2 {
			t.Errorf("got %d requests, want 2", requests)
		}
	})
}

// A commit is retried with backoff until the registry accepts it. The delay doubles from 500 ms to 2 s, so requests are
// sent at 0, 0.5 and 1.5 s, and then every 2 s. That makes 13 after 21.6 s.
func TestACommitIsRetriedWithBackoff(t *testing.T) {
	const registry = "control/registry"
	var k *actortest.Kit
	work := mailbox.Real().New()
	actortest.Run(t, func() actor.Actor {
		return &client{writer.New(func() *actor.PID { return k.PID(registry) }, work), work}
	}, func(kit *actortest.Kit) {
		k = kit
		requests, accept := 0, false
		k.Play(registry, func(ctx actor.Context) {
			switch m := ctx.Message().(type) {
			case *command.Sync:
				ctx.Respond(&command.Synced{})
			case *command.Commit:
				if requests++; accept {
					accept = false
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
			if k.Advance(c.d); requests != c.want {
				t.Errorf("got %d requests, want %d", requests, c.want)
			}
		}
		for accept = true; accept; {
			k.Advance(100 * time.Millisecond)
		}
		requests = 0
		if k.Advance(600 * time.Millisecond); requests != 1 {
			t.Errorf("the next commit was retried %d times in 600ms, want 1: a success resets the backoff", requests)
		}
	})
}
