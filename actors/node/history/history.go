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
	"github.com/troupe-sh/troupe/actors/kit/step"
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
	return func() actor.Actor {
		h := &history{config: c, work: c.Kernel.New()}
		h.sync = step.Sync{Work: h.work, Name: "next batch", Debounce: batchDelay, Pass: h.record}
		return h
	}
}

type history struct {
	config Config
	work   mailbox.Work
	cursor *journal.Cursor // the subscription to the hub; it only wakes the actor, and is never read
	sync   step.Sync
}

// changed reports new changes in the hub, this node's replica of the cluster state.
type changed struct{}

// Receive implements [actor.Actor].
func (h *history) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		h.sync.Start(ctx)
	case changed:
		h.sync.Request(ctx)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		h.work.Cancel()
		h.close()
	default:
		supervise.Unknown(ctx)
	}
}

func (h *history) record(ctx actor.Context) {
	store := h.config.Store
	step.Do(ctx, h.work, "record changes", step.ReportAfter(time.Minute), func(context.Context) uint64 { return store.Take() }, h.recorded)
}

// recorded subscribes to the changes after seq.
func (h *history) recorded(ctx actor.Context, seq uint64) {
	h.sync.Done(ctx, step.NoPoll)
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
