// Package gate receives requests from other nodes. On the leader it passes their commands to
// the registry actor and returns the results. On any other node it responds with the leader's
// name. Responses from other nodes go to the local link actor.
//
//	Supervisor  cluster: 5 restarts in 1m
//	Accepts     *messages.Envelope *command.Committed liveness.Heard
//	Emits       *command.Commit to the registry; liveness.Heartbeat to liveness; *messages.Envelope to the gates of other nodes, and to link
//	On restart  forgets pending requests; their senders time out and retry with the same ID
package gate

import (
	"context"
	"log/slog"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// Config holds the gate's dependencies.
type Config struct {
	Kernel mailbox.Kernel // the source of time, timers and background work
	Log    *slog.Logger
	// Registry returns this node's registry actor. It is used only while this node is the leader.
	Registry func() *actor.PID
	// Liveness returns the actor that receives heartbeats. It exists only on the leader.
	Liveness func() *actor.PID
	// Leadership returns this node's current view of the leader.
	Leadership func() Leadership
	// Authorize checks whether a node may make the changes. who comes from the certificate of the request's
	// connection. An error is returned to the requester.
	Authorize func(who pki.Identity, changes ...command.Change) error
	// ReadIndex confirms that this node is the leader and returns the sequence that a replica must reach for a
	// linearizable read. It is called concurrently.
	ReadIndex func(context.Context) (uint64, error)
	// Sequence returns the last sequence that the local replica has applied.
	Sequence func() uint64
	// Gate returns a node's gate actor, or nil if its address is unknown.
	Gate func(node string) *actor.PID
	// Link returns this node's link actor, which receives responses.
	Link func() *actor.PID
}

// Leadership is a node's view of the current leader.
type Leadership struct {
	Leads  bool          // this node is the leader
	Leader string        // the leader's node name; empty if unknown
	Epoch  journal.Epoch // the highest epoch that this node has seen
}

// New returns the producer of the gate actor.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &gate{config: c, work: c.Kernel.New()} }
}

type gate struct {
	config Config
	work   mailbox.Work // this actor's timers and background calls
	state  state
	cancel map[string]context.CancelFunc // cancels a pending commit's timeout, by commit ID
}

// Messages that the gate sends to itself.
type (
	forgotten struct{ id string } // the timeout of a pending commit has expired
	// indexRead is the result of Config.ReadIndex.
	indexRead struct {
		from     requester
		sequence uint64
		err      error
	}
)

// Receive implements [actor.Actor].
func (g *gate) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		g.state = newState(string(g.work.NewUID()), g.config.Authorize)
		g.cancel = map[string]context.CancelFunc{}
	case *messages.Envelope:
		g.apply(ctx, g.state.receive(m, g.config.Leadership()))
	case *command.Committed:
		g.apply(ctx, g.state.committed(m, g.config.Sequence()))
	case liveness.Heard:
		g.apply(ctx, g.state.respondToHeartbeat(m))
	case forgotten:
		g.apply(ctx, g.state.forget(m.id))
	case indexRead:
		g.apply(ctx, g.state.indexRead(m))
	case *actor.DeadLetterResponse:
		g.apply(ctx, g.state.registryStopped()) // a dead letter names no recipient, but only the registry gets requests
	case *actor.Stopping, *actor.Restarting:
		g.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// apply performs the effects that a state method returned.
func (g *gate) apply(ctx actor.Context, todo []effect) {
	for _, e := range todo {
		switch e := e.(type) {
		case sendToLink:
			ctx.Send(g.config.Link(), e.answer)
		case sendToRegistry:
			g.cancel[e.commit.ID] = g.work.After(ctx, forgetAfter, forgotten{e.commit.ID})
			ctx.Request(g.config.Registry(), e.commit)
		case stopTimer:
			if cancel := g.cancel[e.id]; cancel != nil {
				cancel()
				delete(g.cancel, e.id)
			}
		case sendToLiveness:
			e.heartbeat.Answer = ctx.Self()
			ctx.Send(g.config.Liveness(), e.heartbeat)
		case startReadIndex:
			g.work.Go(ctx, func(c context.Context) any {
				sequence, err := g.config.ReadIndex(c)
				return indexRead{e.from, sequence, err}
			})
		case sendResponse:
			e.envelope.Epoch = envelope.EncodeEpoch(g.config.Leadership().Epoch)
			if to := g.config.Gate(e.node); to != nil {
				ctx.Send(to, e.envelope)
			}
		case logDenial:
			g.config.Log.Warn("denied an unauthorized request from another node", "peer", e.node, "error", e.err)
		}
	}
}
