// Package link forwards commands from a node that is not the leader to the leader's gate
// actor, and returns the responses.
//
//	Supervisor  cluster: 5 restarts in 1m
//	Accepts     *command.Commit *command.Sync command.ReadIndex liveness.Heartbeat Lost *messages.Envelope
//	Emits       *messages.Envelope to other nodes' gates; replies *command.Committed *command.Synced command.IndexRead liveness.Heard
//	On restart  fails pending commits with "outcome unknown" (a retry with the same ID is safe); senders of a Sync retry
package link

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/messages"
)

// Config holds the link's dependencies.
type Config struct {
	Kernel mailbox.Kernel // the source of time, timers and background work
	Node   string         // this node's name
	// Leader returns the leader's name if it is known locally, or "".
	Leader func() string
	// Servers returns the sorted names of the nodes that may know the leader.
	Servers func() []string
	// Gate returns a node's gate actor, or nil if its address is unknown.
	Gate func(node string) *actor.PID
	// Reached waits until the local replica has applied sequence.
	Reached func(ctx context.Context, sequence uint64) error
	// Timeout limits the wait for a response. Zero means [DefaultTimeout].
	Timeout time.Duration
	// Heartbeats also learns of responses that are too late to carry a lease. It may be nil.
	Heartbeats *liveness.Local
}

// DefaultTimeout is the default wait for a response. Senders retry after a timeout and commits are
// deduplicated by ID, so a slow leader costs only a retry.
const DefaultTimeout = 3 * time.Second

// Lost reports that the connection to a node broke or that the node left the cluster. The link stops waiting
// for its responses.
type Lost struct{ Node string }

// New returns the producer of the link actor.
func New(c Config) actor.Producer {
	if c.Timeout == 0 {
		c.Timeout = DefaultTimeout
	}
	return func() actor.Actor {
		return &link{config: c, work: c.Kernel.New(), timers: map[uint64]context.CancelFunc{}}
	}
}

type link struct {
	config Config
	work   mailbox.Work // this actor's timers and background calls
	state  state
	timers map[uint64]context.CancelFunc // timeouts of pending requests
}

// Messages that the link sends to itself.
type (
	expired struct{ id uint64 } // a request has timed out
	// caughtUp is the result of Config.Reached, for the sender of a Sync.
	caughtUp struct {
		to  *actor.PID
		err error
	}
)

// Receive implements [actor.Actor].
func (l *link) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		l.start()
	case *command.Commit:
		l.commit(ctx, m)
	case *command.Sync:
		l.apply(ctx, l.state.submit(request{kind: sync, sender: ctx.Sender()}, l.view()))
	case command.ReadIndex:
		l.apply(ctx, l.state.submit(request{kind: readIndex, sender: ctx.Sender()}, l.view()))
	case *messages.Envelope:
		if l.config.Heartbeats != nil && m.GetServer() && m.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD {
			l.config.Heartbeats.Responded()
		}
		l.apply(ctx, l.state.handleResponse(m, l.view()))
	case liveness.Heartbeat:
		l.apply(ctx, l.state.sendHeartbeat(m, ctx.Sender(), l.view()))
	case Lost:
		l.apply(ctx, l.state.lost(m.Node, l.view()))
	case expired:
		l.apply(ctx, l.state.expired(m.id))
	case caughtUp:
		if m.err == nil { // after a failure, the sender retries
			ctx.Send(m.to, &command.Synced{})
		}
	case *actor.Stopping, *actor.Restarting:
		l.apply(ctx, l.state.failAll())
		l.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// start picks a random base for request IDs, so that a response to a request from before a restart matches no
// new request.
func (l *link) start() {
	randomPrefix, err := strconv.ParseUint(string(l.work.NewUID())[:8], 16, 32)
	if err != nil {
		panic(fmt.Errorf("a UID must begin with 8 hexadecimal digits: %w", err))
	}
	l.state = newState(l.config.Node, randomPrefix<<32)
}

func (l *link) commit(ctx actor.Context, m *command.Commit) {
	body, err := envelope.EncodeCommit(m)
	if err != nil {
		if ctx.Sender() != nil {
			ctx.Respond(&command.Committed{ID: m.ID, Err: err})
		}
		return
	}
	l.apply(ctx, l.state.submit(request{kind: commit, commitID: m.ID, body: body, sender: ctx.Sender()}, l.view()))
}

func (l *link) view() view { return view{leader: l.config.Leader(), servers: l.config.Servers()} }

// apply performs the effects that a state method returned.
func (l *link) apply(ctx actor.Context, todo []effect) {
	for _, e := range todo {
		switch e := e.(type) {
		case send:
			gate := l.config.Gate(e.node)
			if gate == nil {
				l.apply(ctx, l.state.unreachable(e.envelope.GetId()))
				continue
			}
			ctx.Send(gate, e.envelope)
		case startTimer:
			l.timers[e.id] = l.work.After(ctx, l.config.Timeout, expired(e))
		case stopTimer:
			if cancel := l.timers[e.id]; cancel != nil {
				cancel()
				delete(l.timers, e.id)
			}
		case reply:
			if e.to != nil {
				ctx.Send(e.to, e.message)
			}
		case catchUp:
			l.work.Go(ctx, func(c context.Context) any { return caughtUp{e.to, l.config.Reached(c, e.sequence)} })
		}
	}
}
