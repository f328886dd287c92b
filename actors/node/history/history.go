// Package history appends changes to this server's change history, asynchronously and in
// batches.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     nothing except its own internal messages
//	Emits       nothing
//	On restart  resumes after the last recorded change
package history

import (
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Store records changes. cluster/history implements it.
type Store interface {
	// Take records the new changes, and returns the sequence number of the last.
	Take() uint64
}

// Config holds the actor's dependencies.
type Config struct {
	Kernel mailbox.Kernel // the source of time, timers and background work
	Hub    *journal.Hub
	Store  Store
}

// batchDelay is the time between a change and its recording. The journal retains the last 10,000 changes of a
// kind, which a cluster at its limits makes in half a second.
const batchDelay = 200 * time.Millisecond

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &history{config: c, work: c.Kernel.New()} }
}

type history struct {
	config Config
	work   mailbox.Work
	cursor *journal.Cursor // the subscription to the hub; it only wakes the actor, and is never read
	busy   bool            // from a change until it is recorded
}

// The actor's internal messages.
type (
	changed struct{}              // the hub, this node's replica of the cluster state, has new changes
	due     struct{}              // batchDelay has passed
	taken   struct{ upTo uint64 } // the changes up to this sequence number are recorded
)

// Receive implements [actor.Actor].
func (h *history) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started, due:
		h.busy = true
		store := h.config.Store
		h.work.Go(ctx, func(context.Context) any { return taken{store.Take()} })
	case taken:
		h.busy = false
		h.await(ctx, m.upTo)
	case changed:
		if !h.busy { // otherwise the notification is from a closed cursor
			h.busy = true
			h.work.After(ctx, batchDelay, due{})
		}
	case *actor.Stopping, *actor.Restarting:
		h.work.Cancel()
		h.close()
	default:
		supervise.Unknown(ctx)
	}
}

// await subscribes to the changes after seq.
func (h *history) await(ctx actor.Context, seq uint64) {
	h.close()
	self, root := ctx.Self(), ctx.ActorSystem().Root
	h.cursor = h.config.Hub.Subscribe(seq, func() { root.Send(self, changed{}) })
}

func (h *history) close() {
	if h.cursor != nil {
		h.cursor.Close()
		h.cursor = nil
	}
}
