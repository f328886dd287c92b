// Package liveness receives the nodes' heartbeats and marks unreachable nodes. It sets their
// Ready condition to Unknown and, once the failure is confirmed, adds the
// node.kubernetes.io/unreachable taint with the effect NoExecute, which evicts their pods. It
// also grants the lease that a node needs to run at-most-once pods, and marks a node NotReady
// whose heartbeats keep reporting a fault of its disk or connectivity. A leader that cannot
// exchange heartbeats with most voters transfers leadership instead, and so does a witness.
// The actor records in each Node whether it is at another site, and how long its lease can be.
//
//	Supervisor  control/controllers: 5 restarts in 1m
//	Accepts     liveness.Heartbeat *command.Synced *command.Committed writer.Retry
//	Emits       liveness.Heard to the heartbeat's sender; *command.Sync *command.Commit to the registry
//	On restart  waits for its earlier writes to settle; marks no node unreachable until a full timeout has passed
package liveness

import (
	"context"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

const nodes = "nodes"

// Config holds the actor's dependencies.
type Config struct {
	reconcile.Deps
	Patience liveness.Patience // the cluster's failure timeouts
	Epoch    journal.Epoch     // of this term
	// Verify returns nil if this node is still the leader. A lease is safe only if no newer leader can have
	// computed lease expiry without it.
	Verify func(context.Context) error

	Node       string // the leader's name
	Log        *slog.Logger
	Leadership *Leadership // nil on a single node
}

// New returns the producer of the liveness actor.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		e := &monitor{config: c, work: work, writer: writer.New(c.Registry, work), state: newState(c.Patience), position: map[string]int{}}
		// nodesChanged is called only when the result of summarize changes for a Node.
		e.changes = follow.Aspect(c.Hub, nodes, summarize, e.nodesChanged)
		return e
	}
}

// monitor is the actor. It does the I/O, and leaves the decisions to state.
type monitor struct {
	config     Config
	work       mailbox.Work
	writer     *writer.Writer
	changes    *follow.Changes[journal.Changed] // of nodes
	state      *state
	waiting    []beat         // heartbeats that await a response
	position   map[string]int // index into waiting, by node
	verifying  bool           // a leadership check is running or scheduled
	retryLater bool           // a write was rejected, and is retried at the next tick
}

// beat is a heartbeat that awaits its response.
type beat struct {
	node   string
	number uint64
	from   *actor.PID
}

// Messages that the actor sends to itself.
type (
	tick     struct{} // check for unreachable nodes
	gathered struct{} // the batch window has ended
)

// batchWindow is how long heartbeats are collected so that they share one leadership check.
const batchWindow = 25 * time.Millisecond

// Receive implements [actor.Actor].
func (e *monitor) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		e.writer.Sync(ctx)
	case *command.Synced:
		if e.writer.Synced() {
			e.begin(ctx)
		}
	case liveness.Heartbeat:
		e.handleHeartbeat(ctx, m)
	case gathered:
		e.verify(ctx)
	case step.Continuation:
		m.Run(ctx)
	case tick:
		e.retryLater = false
		e.transferIfIsolated(ctx)
		e.handOverIfWitness(ctx)
		e.state.tick(e.work.Now())
		e.syncNodes(ctx)
		e.work.After(ctx, e.state.tickInterval, tick{})
	case follow.Woken:
		e.changes.Read(ctx, m)
	case *command.Committed:
		e.committed(ctx, m)
	case writer.Retry:
		e.writer.Retry(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		e.work.Cancel()
		e.changes.Close()
	case *actor.DeadLetterResponse: // the registry is being restarted
		e.writer.Unheard(ctx, m)
	default:
		supervise.Unknown(ctx)
	}
}

func (e *monitor) begin(ctx actor.Context) {
	e.changes.Follow(ctx)
	e.state.self = e.config.Node
	// If this node has just given leadership away and is elected again, another transfer would not help.
	e.state.regainedLeadership = e.config.Leadership.transferredRecently(e.work.Now())
	e.state.begin(e.nodes(), e.work.Now())
	e.work.After(ctx, e.state.tickInterval, tick{})
}

func (e *monitor) nodes() []*corev1.Node {
	return journal.MustList[*corev1.Node](e.config.Hub, "")
}

// handleHeartbeat records a heartbeat. Only a node's latest heartbeat gets a response.
func (e *monitor) handleHeartbeat(ctx actor.Context, m liveness.Heartbeat) {
	e.state.markAlive(m.Node, e.work.Now())
	e.state.recordFault(m.Node, m.Fault, e.work.Now())
	from := m.Answer // where the response goes, if not to the sender
	if from == nil {
		from = ctx.Sender()
	}
	if from == nil {
		return
	}
	if i, ok := e.position[m.Node]; ok {
		e.waiting[i] = beat{m.Node, m.Number, from}
	} else {
		e.position[m.Node] = len(e.waiting)
		e.waiting = append(e.waiting, beat{m.Node, m.Number, from})
	}
	if e.verifying {
		return
	}
	e.verifying = true
	if e.state.singleNode() {
		e.verify(ctx)
		return
	}
	e.work.After(ctx, batchWindow, gathered{})
}

// verify starts one leadership check for all waiting heartbeats.
func (e *monitor) verify(ctx actor.Context) {
	beats := e.waiting
	began := e.work.Now()
	e.waiting = nil
	clear(e.position)
	step.Do(ctx, e.work, "verify leadership", step.CancelAfter(time.Minute), e.config.Verify, func(ctx actor.Context, err error) {
		e.respond(ctx, beats, began, err)
	})
}

// respond acknowledges a batch of heartbeats. It grants leases only if the leadership check succeeded.
func (e *monitor) respond(ctx actor.Context, beats []beat, began time.Time, err error) {
	now := e.work.Now()
	// After a check that failed or took over half a heartbeat interval, nodes may report connectivity faults that
	// this leader has caused. respondedLate restarts the timers of such faults.
	if err != nil || now.Sub(began) > liveness.Every/2 {
		e.state.respondedLate(now)
	}
	for _, b := range beats {
		h := liveness.Heard{Number: b.number, Epoch: e.config.Epoch}
		if err == nil {
			h.Lease = e.state.grantLease(b.node, now)
		}
		ctx.Send(b.from, h)
	}
	e.verifying = len(e.waiting) > 0
	if e.verifying {
		e.work.After(ctx, batchWindow, gathered{})
	}
}

// syncNodes commits each Node's next change. A Node can need several, and each commit triggers the next.
func (e *monitor) syncNodes(ctx actor.Context) {
	if e.writer.Busy() || e.retryLater || !e.state.begun {
		return
	}
	if changes := e.state.decide(e.nodes(), reconcile.Lookup(e.config.Hub), e.work.Now()); len(changes) > 0 {
		e.writer.Commit(ctx, changes...)
	}
}

func (e *monitor) committed(ctx actor.Context, m *command.Committed) {
	_, results, err, ok := e.writer.Committed(ctx, m)
	if !ok {
		return
	}
	e.retryLater = err != nil
	for _, r := range results {
		e.retryLater = e.retryLater || r.Err != nil
	}
	e.nodesChanged(ctx) // reread the Nodes, because a change may have been rejected
}

func (e *monitor) nodesChanged(ctx actor.Context) {
	e.state.observeNodes(e.nodes(), e.work.Now())
	e.syncNodes(ctx)
}
