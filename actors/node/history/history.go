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

// Store takes over what has changed. cluster/history implements it.
type Store interface {
	// Take returns the number of the last change that it has seen.
	Take() uint64
}

// Config is what the actor needs.
type Config struct {
	Kernel mailbox.Kernel
	Hub    *journal.Hub
	Store  Store
}

// pause is between a change and its being taken over. The journal remembers the last
// 10,000 changes of a kind, which a cluster at its limits makes in half a second.
const pause = 200 * time.Millisecond

// New returns what spawns the actor.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &history{config: c, work: c.Kernel.New()} }
}

type history struct {
	config Config
	work   mailbox.Work
	cursor *journal.Cursor
	busy   bool // from a change on until it is taken over
}

// What the actor tells itself.
type (
	changed struct{}
	due     struct{}
	taken   struct{ upTo uint64 }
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
		if !h.busy { // else a cursor says it that is closed
			h.busy = true
			h.work.After(ctx, pause, due{})
		}
	case *actor.Stopping, *actor.Restarting:
		h.work.Cancel()
		h.close()
	default:
		supervise.Unknown(ctx)
	}
}

// await has the hub say when there are changes past seq.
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
