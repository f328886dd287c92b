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

// Config is what a Gate works with.
type Config struct {
	Kernel mailbox.Kernel
	Log    *slog.Logger
	// Registry is this machine's own; it is asked only while this machine leads.
	Registry func() *actor.PID
	// Liveness hears heartbeats; it is there only while this machine leads.
	Liveness func() *actor.PID
	// Leadership tells whether this machine leads, or who does.
	Leadership func() Leadership
	// Authorize judges what a machine wants to write, by the certificate of the
	// connection that its words came over. Its error is the answer.
	Authorize func(who pki.Identity, changes ...command.Change) error
	// ReadIndex is the sequence that a read of the present must have reached, once
	// it is certain that this machine leads. Many may ask it at once.
	ReadIndex func(context.Context) (uint64, error)
	// Sequence is what this machine's replica has applied.
	Sequence func() uint64
	// Gate is where a node takes envelopes in; nil if that is not known.
	Gate func(node string) *actor.PID
	// Link is this machine's, which awaits answers.
	Link func() *actor.PID
}

// Leadership is who leads, as far as this machine knows.
type Leadership struct {
	Leads  bool          // this machine does
	Leader string        // the node that does; empty if not known
	Epoch  journal.Epoch // the highest known here
}

// New returns what spawns a Gate.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &gate{config: c, work: c.Kernel.New()} }
}

type gate struct {
	config Config
	work   mailbox.Work
	state  state
	cancel map[string]context.CancelFunc // of what is forgotten, by ID
}

// What a gate tells itself.
type (
	forgotten struct{ id string }
	indexRead struct {
		from     asker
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
		g.apply(ctx, g.state.arrived(m, g.config.Leadership()))
	case *command.Committed:
		g.apply(ctx, g.state.committed(m, g.config.Sequence()))
	case liveness.Heard:
		g.apply(ctx, g.state.heard(m))
	case forgotten:
		g.apply(ctx, g.state.forgotten(m.id))
	case indexRead:
		g.apply(ctx, g.state.indexRead(m))
	case *actor.DeadLetterResponse:
		g.apply(ctx, g.state.unheard()) // the registry's: it says not whose, and nobody else is asked
	case *actor.Stopping, *actor.Restarting:
		g.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// apply carries out what was decided.
func (g *gate) apply(ctx actor.Context, todo []effect) {
	for _, e := range todo {
		switch e := e.(type) {
		case pass:
			ctx.Send(g.config.Link(), e.answer)
		case hand:
			g.cancel[e.commit.ID] = g.work.After(ctx, forgetAfter, forgotten{e.commit.ID})
			ctx.Request(g.config.Registry(), e.commit)
		case settled:
			if cancel := g.cancel[e.id]; cancel != nil {
				cancel()
				delete(g.cancel, e.id)
			}
		case beat:
			e.heartbeat.Answer = ctx.Self()
			ctx.Send(g.config.Liveness(), e.heartbeat)
		case read:
			g.work.Go(ctx, func(c context.Context) any {
				sequence, err := g.config.ReadIndex(c)
				return indexRead{e.from, sequence, err}
			})
		case answer:
			e.envelope.Epoch = envelope.EncodeEpoch(g.config.Leadership().Epoch)
			if to := g.config.Gate(e.node); to != nil {
				ctx.Send(to, e.envelope)
			}
		case refused:
			g.config.Log.Warn("denied an unauthorized request from another node", "peer", e.node, "error", e.err)
		}
	}
}
