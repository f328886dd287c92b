// Package registry orders all writes in the cluster and commits them in batches to the journal, the Raft
// datastore. Commands that arrive while one batch is being written form the next batch.
//
//	Supervisor  control: first of a rest-for-one group
//	Accepts     *command.Commit *command.Sync
//	Emits       replies *command.Committed *command.Synced
//	On restart  fails pending commands with "outcome unknown" (a retry with the same ID is safe), then waits for the journal to settle before it accepts more
package registry

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// Config holds a Registry's dependencies and settings.
type Config struct {
	Journal  journal.Journal
	Epoch    journal.Epoch                          // the leadership term in which this Registry runs
	Node     string                                 // the local node's name
	Seal     func(key api.Key, value []byte) []byte // applies encryption at rest
	PodCIDR  netip.Prefix                           // the cluster's pod range
	PodCIDR6 netip.Prefix                           // the same in IPv6; invalid unless the cluster is dual-stack
	NodeBits int                                    // the prefix length of a new Node's pod CIDR; 0 means 24
	Services api.ServiceRange                       // for cluster IPs and node ports
	Kernel   mailbox.Kernel                         // provides the clock, timers and background calls
}

// Registry is the actor that orders writes. It has at most one batch in flight.
type Registry struct {
	config          Config
	work            mailbox.Work
	inFlight        *batch
	awaitingBarrier bool // see settle
	lingering       bool // the next batch is delayed by lingerTime
	queue           []request
	exhaustedAt     [2]uint64 // see serviceAllocations.exhaustedAt
	network         networkTotals
}

// request is a queued Commit or Sync. A Sync gets its reply once all earlier writes are resolved.
type request struct {
	commit     *command.Commit // nil for a Sync
	sender     *actor.PID
	diskFull   bool            // the first attempt failed because the disk is nearly full
	trace      tracing.Context // zero if not traced
	receivedAt time.Time       // set only for a traced commit
}

// New returns the producer of the Registry actor.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &Registry{config: c, work: c.Kernel.New()} }
}

// Messages that the Registry sends to itself.
type (
	unsettle struct{} // retry a failed barrier
	gathered struct{} // lingerTime has passed
)

const (
	maxQueued      = 1024
	barrierRetry   = 100 * time.Millisecond
	lingerTime     = 100 * time.Microsecond // much shorter than an fsync
	retryAfter     = 1                      // seconds, for the Retry-After of a 429 response
	diskFullAdvice = "free space on the disk that holds the journal, or delete objects"
)

// Receive implements [actor.Actor].
func (r *Registry) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		r.settle(ctx)
	case *command.Commit:
		req := request{commit: m, sender: ctx.Sender(), trace: tracing.FromBinary(m.Author.Trace)}
		if req.trace.Traced() {
			req.receivedAt = r.work.Now()
		}
		r.enqueue(ctx, req)
	case *command.Sync:
		r.enqueue(ctx, request{sender: ctx.Sender(), trace: tracing.Of(ctx).Context})
	case step.Continuation:
		m.Run(ctx)
	case unsettle:
		r.settle(ctx)
	case gathered:
		r.lingering = false
		r.proposeNextBatch(ctx)
	case *actor.Stopping, *actor.Restarting:
		r.work.Cancel()
		r.failAll(ctx)
	default:
		supervise.Unknown(ctx)
	}
}

// enqueue checks and queues a request, and starts a batch if none is in flight.
func (r *Registry) enqueue(ctx actor.Context, req request) {
	if req.commit != nil && r.queueIsFull() {
		respond(ctx, req, &command.Committed{ID: req.commit.ID, Err: apierrors.NewTooManyRequests("too many writes are waiting for the journal", retryAfter)})
		return
	}
	if req.commit != nil {
		if req.commit.Term != "" && req.commit.Term != r.config.Epoch.String() {
			respond(ctx, req, &command.Committed{ID: req.commit.ID, Err: apierrors.NewServiceUnavailable("the leadership term of this write has ended")})
			return
		}
		if err := checkCommitSize(req.commit); err != nil {
			respond(ctx, req, &command.Committed{ID: req.commit.ID, Err: err})
			return
		}
	}
	if req.commit == nil && r.hasQueuedSync(req.sender) {
		return // a retry, for which the queued Sync's reply suffices
	}
	r.queue = append(r.queue, req)
	tracing.Follow(ctx, tracing.Context{}) // a batch belongs to no single trace
	r.proposeNextBatch(ctx)
}

// queueIsFull reports whether maxQueued commits are waiting. Syncs do not count: they cost the journal nothing,
// and every actor sends one when it starts.
func (r *Registry) queueIsFull() bool {
	if len(r.queue) < maxQueued {
		return false
	}
	commits := 0
	for _, req := range r.queue {
		if req.commit != nil {
			commits++
		}
	}
	return commits >= maxQueued
}

// hasQueuedSync reports whether the last queued request from sender is a Sync.
func (r *Registry) hasQueuedSync(sender *actor.PID) bool {
	for _, req := range slices.Backward(r.queue) {
		if sender != nil && req.sender != nil && req.sender.Equal(sender) {
			return req.commit == nil
		}
	}
	return false
}

// proposeNextBatch builds a batch from the queue and proposes it to the journal.
func (r *Registry) proposeNextBatch(ctx actor.Context) {
	for r.inFlight == nil && !r.awaitingBarrier && !r.lingering && len(r.queue) > 0 {
		b := r.buildBatch()
		j := r.config.Journal
		write := func(c context.Context) error { return j.Propose(c, b.entry) }
		if len(b.entry.Changes) == 0 && len(b.entry.Commands) == 0 {
			if len(b.syncs()) == len(b.requests) {
				r.reply(ctx, b)
				continue
			}
			write = j.VerifyLeader // no-op results and rejections are valid only if this server is still the leader
		}
		// Record again the recent results that a jump of the clock would expire, or a retry would run twice.
		b.entry.Commands = append(b.entry.Commands, b.hub.Snapshot().CommandsToCarry(b.entry.Time)...)
		r.inFlight = b
		step.Do(ctx, r.work, "propose batch", step.ReportAfter(time.Minute), write, r.proposed)
	}
}

// proposed handles the journal's result for the batch in flight. A Sync has no error reply, so the Syncs of a failed
// batch are queued again.
func (r *Registry) proposed(ctx actor.Context, err error) {
	b := r.inFlight
	r.inFlight = nil
	switch {
	case err == nil:
		r.reply(ctx, b)
		if len(b.requests) > 1 {
			// With concurrent writers, wait briefly for their next requests. Otherwise the next batch would contain only
			// the fastest writer's, and the others would wait for a further batch.
			r.lingering = true
			r.work.After(ctx, lingerTime, gathered{})
		}
	case errors.Is(err, journal.ErrRefused):
		// The journal has changed since the batch was staged. Catch up, then stage the requests again.
		r.queue = append(b.requests, r.queue...)
		r.settle(ctx)
		return
	case errors.Is(err, journal.ErrNoRoom):
		r.handleDiskFull(ctx, b)
	case errors.Is(err, journal.ErrNotLeader):
		r.queue = append(b.syncs(), r.queue...)
		b.fail(ctx, apierrors.NewServiceUnavailable("this server is no longer the leader; try again"))
	case errors.Is(err, journal.ErrUnknownOutcome):
		b.fail(ctx, err)
		r.queue = append(b.syncs(), r.queue...)
		r.settle(ctx)
		return
	default:
		b.fail(ctx, fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err))
		panic(fmt.Errorf("propose: %w", err))
	}
	r.proposeNextBatch(ctx)
}

// reply sends the replies of a batch that is durable.
func (r *Registry) reply(ctx actor.Context, b *batch) {
	for i, req := range b.requests {
		r.recordSpan(ctx, b, i)
		respond(ctx, req, b.replies[i])
	}
	r.replyToDuplicates(ctx, func(id string) any {
		if i, ok := b.ids[id]; ok {
			return b.replies[i]
		}
		return nil
	})
}

// handleDiskFull requeues a batch, to retry only the changes that are allowed on a full disk. If that retry
// fails too, its commits are rejected.
func (r *Registry) handleDiskFull(ctx actor.Context, b *batch) {
	if b.diskFull {
		b.fail(ctx, insufficientStorage())
		r.replyToDuplicates(ctx, func(id string) any {
			// A replayed commit was applied by an earlier batch, so its retry stays queued to get the original
			// result.
			if has(b.ids, id) && b.replayed[id] == nil {
				return &command.Committed{ID: id, Err: insufficientStorage()}
			}
			return nil
		})
		r.queue = append(b.syncs(), r.queue...)
		return
	}
	for i := range b.requests {
		b.requests[i].diskFull = b.requests[i].commit != nil
	}
	r.queue = append(b.requests, r.queue...)
}

// replyToDuplicates removes the queued retries of commits that were in flight, and sends them the same
// reply. Otherwise a commit that was reported as rejected could still be applied.
func (r *Registry) replyToDuplicates(ctx actor.Context, replyFor func(id string) any) {
	r.queue = slices.DeleteFunc(r.queue, func(req request) bool {
		if req.commit == nil || req.commit.ID == "" {
			return false
		}
		m := replyFor(req.commit.ID)
		if m != nil {
			respond(ctx, req, m)
		}
		return m != nil
	})
}

// settle pauses batching until a Raft barrier confirms that all earlier proposals have been applied.
func (r *Registry) settle(ctx actor.Context) {
	r.awaitingBarrier = true
	r.network = networkTotals{} // other changes may have taken the last batch's sequence numbers
	step.Do(ctx, r.work, "wait for Raft barrier", step.ReportAfter(time.Minute), r.config.Journal.Barrier, r.barrierDone)
}

func (r *Registry) barrierDone(ctx actor.Context, err error) {
	if err != nil {
		r.work.After(ctx, barrierRetry, unsettle{})
		return
	}
	r.awaitingBarrier = false
	r.proposeNextBatch(ctx)
}

// failAll replies "outcome unknown" to the queued and in-flight commits.
func (r *Registry) failAll(ctx actor.Context) {
	if r.inFlight != nil {
		r.inFlight.fail(ctx, journal.ErrUnknownOutcome)
		r.inFlight = nil
	}
	for _, req := range r.queue {
		if req.commit != nil {
			respond(ctx, req, &command.Committed{ID: req.commit.ID, Err: journal.ErrUnknownOutcome})
		}
	}
	r.queue = nil
}

func respond(ctx actor.Context, req request, m any) {
	if req.sender != nil {
		ctx.Send(req.sender, m)
	}
}
