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
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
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
	state
	config   Config
	work     mailbox.Work        // this actor's timers and background calls
	timeouts step.Timers[string] // of the pending commits
}

// Receive implements [actor.Actor].
func (g *gate) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		g.state = newState(string(g.work.NewUID()))
	case *messages.Envelope:
		g.receive(ctx, m)
	case *command.Committed:
		g.committed(ctx, m, g.config.Sequence())
	case liveness.Heard:
		if from, ok := g.takeHeartbeat(m.Number); ok {
			g.respond(ctx, from, envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD, from.id, envelope.EncodeHeard(m)))
		}
	case *actor.DeadLetterResponse:
		g.registryStopped(ctx) // a dead letter names no recipient, but only the registry gets requests
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		g.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// receive handles an incoming envelope. It never replies to a response.
func (g *gate) receive(ctx actor.Context, e *messages.Envelope) {
	if e.GetAnswer() {
		ctx.Send(g.config.Link(), e)
		return
	}
	from := requester{e.GetNode(), e.GetId()}
	if rejection := g.rejection(e, g.config.Leadership()); rejection != nil {
		g.respond(ctx, from, rejection)
		return
	}
	switch e.GetKind() {
	case messages.EnvelopeKind_ENVELOPE_KIND_COMMIT_CHANGES:
		g.commit(ctx, from, e)
	case messages.EnvelopeKind_ENVELOPE_KIND_SYNC_REGISTRY:
		g.syncs++
		id := "sync " + g.instanceID + " " + strconv.FormatUint(g.syncs, 10)
		g.submit(ctx, from, id, &command.Commit{ID: id, Author: command.Author{Actor: "gate"}}, true)
	case messages.EnvelopeKind_ENVELOPE_KIND_GET_READ_INDEX:
		g.pending[from.node]++
		step.Call(ctx, g.work, "confirm leadership", step.CancelAfter(time.Minute), g.config.ReadIndex, func(ctx actor.Context, sequence uint64, err error) {
			g.releasePending(from)
			g.respond(ctx, from, sequenceResponse(from, sequence, err))
		})
	case messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT:
		number := g.addHeartbeat(from)
		fault := envelope.DecodeFault(e.GetBody())
		ctx.Send(g.config.Liveness(), liveness.Heartbeat{Node: from.node, Number: number, Fault: fault, Answer: ctx.Self()})
	}
}

// commit authorizes and submits the commit in e.
func (g *gate) commit(ctx actor.Context, from requester, e *messages.Envelope) {
	commit, err := envelope.DecodeCommit(e.GetBody())
	if err != nil {
		g.respond(ctx, from, envelope.Unanswered(from.id, messages.RequestUnanswered_CAUSE_MALFORMED, err.Error(), ""))
		return
	}
	who := envelope.Sender(e)
	if err := g.config.Authorize(who, commit.Changes...); err != nil {
		err = asAPIError(err)
		g.respond(ctx, from, commitResponse(from, &command.Committed{ID: commit.ID, Err: err}))
		if apierrors.IsForbidden(err) && !g.warned[from.node] { // other errors only mean that the node's view is stale
			g.warned[from.node] = true
			g.config.Log.Warn("denied an unauthorized request from another node", "peer", from.node, "error", err)
		}
		return
	}
	id := commit.ID
	commit.ID = scopedCommitID(who, id)
	commit.Author.Node = who.Node
	if !who.Server { // the journal records the author, and a worker cannot act for a user
		claimed := commit.Author
		commit.Author = command.Author{Actor: cmp.Or(claimed.Actor, claimed.User), Node: who.Node, Trace: claimed.Trace}
	}
	g.submit(ctx, from, id, commit, false)
}

// submit sends c, which the requester knows as id, to the registry. A duplicate of a pending commit shares its
// result: separate results could disagree, such as "try again" and "written".
func (g *gate) submit(ctx actor.Context, from requester, id string, c *command.Commit, sync bool) {
	g.pending[from.node]++
	if w := g.commits[c.ID]; w != nil {
		w.requesters = append(w.requesters, from)
		return
	}
	g.commits[c.ID] = &pendingCommit{id: id, requesters: []requester{from}, sync: sync}
	g.timeouts.Set(ctx, g.work, c.ID, "commit timeout", forgetAfter, func(actor.Context) { g.forget(c.ID) })
	ctx.Request(g.config.Registry(), c)
}

// committed returns the registry's result to the requesters. sequence is the last sequence that the leader's
// replica has applied.
func (g *gate) committed(ctx actor.Context, m *command.Committed, sequence uint64) {
	w := g.commits[m.ID]
	if w == nil {
		return
	}
	for _, from := range w.requesters {
		if w.sync {
			g.respond(ctx, from, sequenceResponse(from, sequence, m.Err))
		} else {
			g.respond(ctx, from, commitResponse(from, &command.Committed{ID: w.id, Results: m.Results, Err: m.Err}))
		}
	}
	g.timeouts.Stop(m.ID)
	g.forget(m.ID)
}

// registryStopped fails all pending commits with an unknown outcome: the registry may have written them before
// it stopped.
func (g *gate) registryStopped(ctx actor.Context) {
	for _, id := range slices.Sorted(maps.Keys(g.commits)) {
		failed := &command.Committed{ID: id, Err: fmt.Errorf("%w: the leader's write actor stopped", journal.ErrUnknownOutcome)}
		g.committed(ctx, failed, 0) // a failure needs no sequence
	}
}

func (g *gate) respond(ctx actor.Context, to requester, response *messages.Envelope) {
	response.Epoch = envelope.EncodeEpoch(g.config.Leadership().Epoch)
	if peer := g.config.Gate(to.node); peer != nil {
		ctx.Send(peer, response)
	}
}
