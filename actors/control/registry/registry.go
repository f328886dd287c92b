// Package registry orders all writes in the cluster and commits them to the journal in
// batches. Commands that arrive while one batch is being written form the next batch.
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
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// Config is what a Registry works with.
type Config struct {
	Journal  journal.Journal
	Epoch    journal.Epoch // the term that this tree serves
	Node     string        // this machine
	Seal     func(key api.Key, value []byte) []byte
	PodCIDR  netip.Prefix     // all pods of the cluster
	NodeBits int              // the length of the prefix that a new node gets of it; 0: 24
	Services api.ServiceRange // and its services
	Kernel   mailbox.Kernel
}

// Registry is the actor.
type Registry struct {
	config    Config
	work      mailbox.Work
	inFlight  *batch
	settling  bool // the journal's barrier is awaited
	gathers   bool // those just answered are given a moment to ask again
	waiting   []request
	exhausted uint64 // the last change of services, if none of the range's addresses was free then
}

// request is a command and who waits for its answer.
type request struct {
	commit  *command.Commit // nil: a Sync
	sender  *actor.PID
	tight   bool            // the disk is full: only what is vital is carried out
	because tracing.Context // zero: it is not traced
	at      time.Time       // when it came, of a command that is traced
}

// New returns what spawns a Registry.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &Registry{config: c, work: c.Kernel.New()} }
}

// What a Registry tells itself.
type (
	settled  struct{ err error }
	proposed struct{ err error }
	unsettle struct{}
	gathered struct{}
)

const (
	waitingMax   = 1024
	settleAgain  = 100 * time.Millisecond
	gatherTime   = 100 * time.Microsecond // far less than a disk's sync
	retryAfter   = 1                      // seconds, told to clients that get 429
	noRoomAdvice = "free space on the disk that holds the journal, or delete objects"
)

// Receive implements [actor.Actor].
func (r *Registry) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		r.settle(ctx)
	case *command.Commit:
		q := request{commit: m, sender: ctx.Sender(), because: tracing.FromBinary(m.Author.Trace)}
		if q.because.Traced() {
			q.at = r.work.Now()
		}
		r.take(ctx, q)
	case *command.Sync:
		r.take(ctx, request{sender: ctx.Sender(), because: tracing.Of(ctx).Context})
	case settled:
		r.settled(ctx, m.err)
	case unsettle:
		r.settle(ctx)
	case gathered:
		r.gathers = false
		r.next(ctx)
	case proposed:
		r.proposed(ctx, m.err)
	case *actor.Stopping, *actor.Restarting:
		r.work.Cancel()
		r.abandon(ctx)
	default:
		supervise.Unknown(ctx)
	}
}

// take queues a request and starts a batch if none is under way.
func (r *Registry) take(ctx actor.Context, q request) {
	if len(r.waiting) >= waitingMax && q.commit != nil {
		answer(ctx, q, &command.Committed{ID: q.commit.ID, Err: apierrors.NewTooManyRequests("too many writes are waiting for the journal", retryAfter)})
		return
	}
	if q.commit != nil {
		if q.commit.Term != "" && q.commit.Term != r.config.Epoch.String() {
			answer(ctx, q, &command.Committed{ID: q.commit.ID, Err: apierrors.NewServiceUnavailable("the leadership term of this write has ended")})
			return
		}
		if err := tooLong(q.commit); err != nil {
			answer(ctx, q, &command.Committed{ID: q.commit.ID, Err: err})
			return
		}
	}
	if q.commit == nil && r.awaits(q.sender) {
		return // asked again, and the answer to the first is the same
	}
	r.waiting = append(r.waiting, q)
	tracing.Follow(ctx, tracing.Context{}) // a batch is of many
	r.next(ctx)
}

// awaits tells whether the last that sender asked, and still waits for, is a Sync.
func (r *Registry) awaits(sender *actor.PID) bool {
	for _, q := range slices.Backward(r.waiting) {
		if sender != nil && q.sender != nil && q.sender.Equal(sender) {
			return q.commit == nil
		}
	}
	return false
}

// next sends all that waits, up to a batch's size, on its way.
func (r *Registry) next(ctx actor.Context) {
	for r.inFlight == nil && !r.settling && !r.gathers && len(r.waiting) > 0 {
		b := r.prepare()
		j := r.config.Journal
		write := func(c context.Context) error { return j.Propose(c, b.entry) }
		if len(b.entry.Changes) == 0 && len(b.entry.Commands) == 0 {
			if len(b.syncs()) == len(b.requests) {
				r.reply(ctx, b)
				continue
			}
			write = j.VerifyLeader // what is so already, or refused, is only if nobody else leads by now
		}
		b.entry.Commands = append(b.entry.Commands, b.hub.Snapshot().CommandsToCarry(b.entry.Time)...)
		r.inFlight = b
		r.work.Go(ctx, func(c context.Context) any { return proposed{write(c)} })
	}
}

func (r *Registry) proposed(ctx actor.Context, err error) {
	b := r.inFlight
	r.inFlight = nil
	switch {
	case err == nil:
		r.reply(ctx, b)
		if len(b.requests) > 1 {
			// Many write: without this the next batch would leave with the first of
			// those just answered, and the rest would wait for the one after.
			r.gathers = true
			r.work.After(ctx, gatherTime, gathered{})
		}
	case errors.Is(err, journal.ErrRefused):
		// Something entered the journal beside us: look again, then decide anew.
		r.waiting = append(b.requests, r.waiting...)
		r.settle(ctx)
		return
	case errors.Is(err, journal.ErrNoRoom):
		r.noRoom(ctx, b)
	case errors.Is(err, journal.ErrNotLeader):
		r.waiting = append(b.syncs(), r.waiting...)
		b.fail(ctx, apierrors.NewServiceUnavailable("this server is no longer the leader; try again"))
	case errors.Is(err, journal.ErrUnknownOutcome):
		b.fail(ctx, err)
		r.waiting = append(b.syncs(), r.waiting...)
		r.settle(ctx)
		return
	default:
		b.fail(ctx, fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err))
		panic(fmt.Errorf("propose: %w", err))
	}
	r.next(ctx)
}

// reply answers everyone; the batch is durable.
func (r *Registry) reply(ctx actor.Context, b *batch) {
	for i, q := range b.requests {
		r.trace(ctx, b, i)
		answer(ctx, q, b.answers[i])
	}
	r.repeat(ctx, func(id string) any {
		if i, ok := b.ids[id]; ok {
			return b.answers[i]
		}
		return nil
	})
}

// noRoom has the commands of a batch looked at again, without the changes that
// ask for room. What does not fit even so is refused.
func (r *Registry) noRoom(ctx actor.Context, b *batch) {
	if b.tight {
		b.fail(ctx, insufficientStorage())
		r.repeat(ctx, func(id string) any {
			if has(b.ids, id) && b.certain[id] == nil {
				return &command.Committed{ID: id, Err: insufficientStorage()}
			}
			return nil
		})
		r.waiting = append(b.syncs(), r.waiting...)
		return
	}
	for i := range b.requests {
		b.requests[i].tight = b.requests[i].commit != nil
	}
	r.waiting = append(b.requests, r.waiting...)
}

// repeat gives those that ask the same again, while it was under way, the
// answer that given has for their ID: what was refused must not be carried out
// after all.
func (r *Registry) repeat(ctx actor.Context, given func(id string) any) {
	r.waiting = slices.DeleteFunc(r.waiting, func(q request) bool {
		if q.commit == nil || q.commit.ID == "" {
			return false
		}
		m := given(q.commit.ID)
		if m != nil {
			answer(ctx, q, m)
		}
		return m != nil
	})
}

// settle waits until the journal has applied all that was in flight before.
func (r *Registry) settle(ctx actor.Context) {
	r.settling = true
	j := r.config.Journal
	r.work.Go(ctx, func(c context.Context) any { return settled{j.Barrier(c)} })
}

func (r *Registry) settled(ctx actor.Context, err error) {
	if err != nil {
		r.work.After(ctx, settleAgain, unsettle{})
		return
	}
	r.settling = false
	r.next(ctx)
}

// abandon tells everyone who waits that the outcome is not known.
func (r *Registry) abandon(ctx actor.Context) {
	if r.inFlight != nil {
		r.inFlight.fail(ctx, journal.ErrUnknownOutcome)
		r.inFlight = nil
	}
	for _, q := range r.waiting {
		if q.commit != nil {
			answer(ctx, q, &command.Committed{ID: q.commit.ID, Err: journal.ErrUnknownOutcome})
		}
	}
	r.waiting = nil
}

func answer(ctx actor.Context, q request, m any) {
	if q.sender != nil {
		ctx.Send(q.sender, m)
	}
}
