// Package link forwards commands from a node that is not the leader to the leader's gate
// actor, and returns the responses.
//
//	Supervisor  cluster: 5 restarts in 1m
//	Accepts     *command.Commit *command.Sync command.ReadIndex liveness.Heartbeat Lost *messages.Envelope
//	Emits       *messages.Envelope to other nodes' gates; replies *command.Committed *command.Synced command.IndexRead liveness.Heard
//	On restart  fails pending commits with "outcome unknown" (a retry with the same ID is safe); senders of a Sync retry
package link

import (
	"cmp"
	"context"
	"fmt"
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
	// Timeout limits the wait for a response, except to a heartbeat. Zero means [DefaultTimeout].
	Timeout time.Duration
	// Heartbeats also learns of responses that are too late to carry a lease. It may be nil.
	Heartbeats *liveness.Local
}

// DefaultTimeout is the default wait for a response. Senders retry after a timeout and commits are
// deduplicated by ID, so a slow leader costs only a retry.
const DefaultTimeout = 3 * time.Second

// bytesPerExtraSecond extends the timeout of a large commit. Its objects cross a slow link up to three times: in the
// request, in the journal and in the response. A retry would only queue another copy behind them.
const bytesPerExtraSecond = 128 << 10

// Lost reports that the connection to a node broke or that the node left the cluster. The link stops waiting
// for its responses.
type Lost struct{ Node string }

// New returns the producer of the link actor.
func New(c Config) actor.Producer {
	if c.Timeout == 0 {
		c.Timeout = DefaultTimeout
	}
	return func() actor.Actor { return &link{config: c, work: c.Kernel.New()} }
}

type link struct {
	state
	config   Config
	work     mailbox.Work        // this actor's timers and background calls
	timeouts step.Timers[uint64] // of the pending requests
}

// Receive implements [actor.Actor].
func (l *link) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		l.start()
	case *command.Commit:
		l.commit(ctx, m)
	case *command.Sync:
		l.submit(ctx, request{kind: sync, sender: ctx.Sender()})
	case command.ReadIndex:
		l.submit(ctx, request{kind: readIndex, sender: ctx.Sender()})
	case *messages.Envelope:
		if l.config.Heartbeats != nil && m.GetServer() && m.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD {
			l.config.Heartbeats.Responded()
		}
		l.handleResponse(ctx, m)
	case liveness.Heartbeat:
		l.sendHeartbeat(ctx, m, ctx.Sender())
	case Lost:
		l.lost(ctx, m.Node)
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		l.failAll(ctx)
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
	l.submit(ctx, request{kind: commit, commitID: m.ID, body: body, sender: ctx.Sender()})
}

func (l *link) view() view { return view{leader: l.config.Leader(), servers: l.config.Servers()} }

// submit registers a request and sends it.
func (l *link) submit(ctx actor.Context, r request) {
	if r.kind == sync && l.hasPendingSync(r.sender) {
		return // a retry: the response to the pending sync serves both
	}
	if len(l.pending) >= maxPending || l.pendingBytes+len(r.body) > bytesMax {
		r.replyError(ctx, apierrors.NewTooManyRequests("too many writes are waiting for the leader", retryAfter))
		return
	}
	l.lastID++
	id := l.lastID
	l.pending[id] = &r
	l.pendingBytes += len(r.body)
	timeout := l.config.Timeout + time.Duration(len(r.body)/bytesPerExtraSecond)*time.Second
	if r.kind == heartbeat {
		l.lastHeartbeat = id
		timeout = liveness.ResponseTimeout
	}
	l.timeouts.Set(ctx, l.work, id, "request timeout", timeout, func(ctx actor.Context) { l.expired(ctx, id) })
	l.forward(ctx, id, "", l.view())
}

// sendHeartbeat sends a heartbeat. Earlier heartbeats stay pending, because a late response still renews the lease.
// If the previous one has no response yet, a redirect to its node is forgotten. The new heartbeat then goes to the
// leader from [Config.Leader], if there is one, or else to another server.
func (l *link) sendHeartbeat(ctx actor.Context, m liveness.Heartbeat, sender *actor.PID) {
	last := "" // the node that has not responded, which nextServer will skip
	if previous := l.pending[l.lastHeartbeat]; previous != nil {
		last = previous.node
		l.forgetLeader(last)
	}
	next := request{kind: heartbeat, number: m.Number, body: envelope.EncodeFault(m.Fault), sender: sender, node: last}
	l.submit(ctx, next)
}

// forward sends a request to node. If node is empty, it prefers the leader that this node knows itself, then the
// leader that a redirect has named, and then any server, which may know the leader.
func (l *link) forward(ctx actor.Context, id uint64, node string, v view) {
	r := l.pending[id]
	node = cmp.Or(node, v.leader, l.leader)
	if node == "" {
		node = l.nextServer(r.node, v)
	}
	// If this node is now the leader, the sender's retry goes to the local registry.
	if node == "" || node == l.self || r.hops >= hopsMax {
		l.fail(ctx, id, noLeader())
		return
	}
	r.node = node
	r.hops++
	gate := l.config.Gate(node)
	if gate == nil {
		l.forgetLeader(node)
		l.fail(ctx, id, apierrors.NewServiceUnavailable(node+" is the leader, but its address is not known yet; try again"))
		return
	}
	ctx.Send(gate, envelope.Request(envelopeKinds[r.kind], id, r.body))
}

// handleResponse handles a response from another node's gate.
func (l *link) handleResponse(ctx actor.Context, e *messages.Envelope) {
	id := e.GetId()
	r := l.pending[id]
	if r == nil || r.node != e.GetNode() || !e.GetServer() {
		return // late, from the wrong node, or not from a server
	}
	response, err := r.decodeResponse(e)
	if err != nil {
		l.fail(ctx, id, r.unreadable(err))
		return
	}
	if rejection, ok := response.(*messages.RequestUnanswered); ok {
		l.handleRejection(ctx, id, rejection, envelope.Epoch(e))
		return
	}
	l.remove(id)
	if index, ok := response.(command.IndexRead); ok && r.kind == sync {
		l.catchUp(ctx, r, index.Sequence)
	} else {
		r.reply(ctx, response)
	}
}

// catchUp replies to a sync once the local replica has applied sequence.
func (l *link) catchUp(ctx actor.Context, r *request, sequence uint64) {
	reached := l.config.Reached
	wait := func(c context.Context) error { return reached(c, sequence) }
	step.Do(ctx, l.work, "wait for the local replica", step.CancelAfter(5*time.Minute), wait, func(ctx actor.Context, err error) {
		if err == nil { // after a failure, the sender retries
			r.reply(ctx, &command.Synced{})
		}
	})
}

// handleRejection redirects or fails a request that the peer did not process.
func (l *link) handleRejection(ctx actor.Context, id uint64, m *messages.RequestUnanswered, epoch journal.Epoch) {
	peer := l.pending[id].node
	switch m.GetCause() {
	case messages.RequestUnanswered_CAUSE_NOT_LEADER:
		v := l.view()
		next := l.redirect(peer, m.GetLeader(), epoch, v)
		l.forward(ctx, id, next, v)
	case messages.RequestUnanswered_CAUSE_BUSY:
		l.fail(ctx, id, apierrors.NewTooManyRequests(peer+": "+m.GetReason(), retryAfter))
	case messages.RequestUnanswered_CAUSE_UNAVAILABLE:
		l.fail(ctx, id, apierrors.NewServiceUnavailable(peer+": "+m.GetReason()))
	default: // the peer does not understand the request, so a retry would not help
		l.fail(ctx, id, apierrors.NewInternalError(fmt.Errorf("%s: %s", peer, m.GetReason())))
	}
}

// lost handles the requests pending at a lost node. Commits fail with an unknown outcome, because they may
// have been written. Other requests are sent again, but of the heartbeats only the latest.
func (l *link) lost(ctx actor.Context, node string) {
	l.forgetLeader(node)
	v := l.view()
	if v.leader == node {
		v.leader = ""
	}
	for _, id := range slices.Sorted(maps.Keys(l.pending)) {
		r := l.pending[id]
		switch {
		case r.node != node:
		case r.kind == commit:
			l.fail(ctx, id, journal.ErrUnknownOutcome)
		case r.kind == heartbeat && id != l.lastHeartbeat:
			l.remove(id)
		default:
			l.forward(ctx, id, "", v)
		}
	}
}

// expired fails a request that timed out.
func (l *link) expired(ctx actor.Context, id uint64) {
	r := l.pending[id]
	if r.kind == heartbeat { // the node may have responded to later ones
		l.remove(id)
		return
	}
	l.forgetLeader(r.node) // the next request rediscovers the leader
	if r.kind == commit {
		l.fail(ctx, id, journal.ErrUnknownOutcome)
		return
	}
	l.fail(ctx, id, apierrors.NewServiceUnavailable(r.node+" is the leader but is not responding; try again"))
}

// failAll fails all pending requests.
func (l *link) failAll(ctx actor.Context) {
	for _, id := range slices.Sorted(maps.Keys(l.pending)) {
		if l.pending[id].kind == commit {
			l.fail(ctx, id, journal.ErrUnknownOutcome)
		} else {
			l.fail(ctx, id, noLeader())
		}
	}
}

// fail removes a request and replies with err.
func (l *link) fail(ctx actor.Context, id uint64, err error) {
	r := l.pending[id]
	l.remove(id)
	r.replyError(ctx, err)
}

func (l *link) remove(id uint64) {
	l.pendingBytes -= len(l.pending[id].body)
	delete(l.pending, id)
	l.timeouts.Stop(id)
}

// replyError replies with err. Syncs and heartbeats have no error reply; their senders soon retry.
func (r *request) replyError(ctx actor.Context, err error) {
	switch r.kind {
	case commit:
		r.reply(ctx, &command.Committed{ID: r.commitID, Err: err})
	case readIndex:
		r.reply(ctx, command.IndexRead{Err: err})
	}
}

func (r *request) reply(ctx actor.Context, message any) {
	if r.sender != nil {
		ctx.Send(r.sender, message)
	}
}
