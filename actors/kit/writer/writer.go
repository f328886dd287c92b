// Package writer sends one actor's writes to the registry, the actor that orders all writes in the cluster.
// It sends one commit at a time, and retries it with the same ID until the outcome is known.
package writer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/internal/tracing"
)

const (
	commitTimeout     = 10 * time.Second       // after this, the request or its reply is presumed lost
	syncTimeout       = time.Second            // shorter, because a Sync is cheap and the actor is blocked on it
	retryBackoff      = 500 * time.Millisecond // after a retryable error; doubles
	deadLetterBackoff = 50 * time.Millisecond  // while the registry is starting or restarting; doubles
	maxBackoff        = 2 * time.Second
)

// Alone is how long a node's actor waits for the reply to Sync before it starts anyway, because containers
// must run even without a leader. Its commits still wait for the reply.
const Alone = 5 * time.Second

// Writer is the registry client of one actor instance. Create it in the actor's producer, and pass it the
// actor's *command.Committed and Retry messages.
type Writer struct {
	registry    func() *actor.PID
	work        mailbox.Work // the actor's clock and timers
	instanceID  string       // random; keeps commit IDs unique across restarts of the actor
	ordinal     uint64       // the number of commits so far
	pending     *command.Commit
	syncing     bool
	cancelRetry context.CancelFunc
	failures    int       // consecutive retryable errors and dead letters
	firstSent   time.Time // when the outstanding request was first sent
}

// Retry is the timer message for resending a request. ID is empty for a Sync.
type Retry struct{ ID string }

// New returns a Writer. It calls registry for each request, to get the current address.
func New(registry func() *actor.PID, work mailbox.Work) *Writer {
	return &Writer{registry: registry, work: work}
}

// Sync requests a barrier: the registry replies once all earlier writes have been applied or have failed.
// Call Synced when that reply arrives.
func (w *Writer) Sync(ctx actor.Context) {
	if !w.syncing {
		w.syncing, w.firstSent = true, w.work.Now()
	}
	ctx.Request(w.registry(), &command.Sync{})
	w.scheduleRetry(ctx, syncTimeout, "")
}

// Synced handles the reply to Sync. It returns false for a duplicate reply, which the actor must ignore.
func (w *Writer) Synced() bool {
	if !w.syncing {
		return false
	}
	w.syncing, w.failures = false, 0
	w.stopTimer()
	return true
}

// Busy reports whether a request is outstanding.
func (w *Writer) Busy() bool { return w.pending != nil || w.syncing }

// Commit sends changes. It panics if the Writer is Busy.
func (w *Writer) Commit(ctx actor.Context, changes ...command.Change) {
	if w.Busy() {
		panic(fmt.Errorf("%s: a commit is already in flight", ctx.Self().Id))
	}
	if w.instanceID == "" {
		w.instanceID = string(w.work.NewUID())[:8]
	}
	w.ordinal++
	w.pending = &command.Commit{
		ID:      fmt.Sprintf("%s#%s#%d", ctx.Self().Id, w.instanceID, w.ordinal),
		Author:  command.Author{Actor: ctx.Self().Id, Trace: traceOf(ctx).Binary()},
		Changes: changes,
	}
	w.firstSent = w.work.Now()
	w.send(ctx)
}

// Waits returns when the outstanding request was first sent if its reply is overdue, and otherwise zero.
func (w *Writer) Waits() time.Time {
	if !w.Busy() || w.work.Now().Sub(w.firstSent) < syncTimeout {
		return time.Time{}
	}
	return w.firstSent
}

// traceOf returns the trace context for a write. An untraced write starts a new trace if the recorder has
// spare capacity.
func traceOf(ctx actor.Context) tracing.Context {
	t := tracing.Of(ctx)
	if t.Traced() {
		return t.Context
	}
	return t.Spans.Spare()
}

// Committed handles a reply. ok is false if the reply is stale or the commit will be retried. A returned err
// is final: nothing was written, and the actor may reconcile again.
func (w *Writer) Committed(ctx actor.Context, m *command.Committed) (done *command.Commit, results []command.Result, err error, ok bool) {
	if w.pending == nil || m.ID != w.pending.ID {
		return nil, nil, nil, false
	}
	if errors.Is(m.Err, journal.ErrUnknownOutcome) || apierrors.IsTooManyRequests(m.Err) || apierrors.IsServiceUnavailable(m.Err) {
		w.failures++
		w.scheduleRetry(ctx, backoff.Delay(w.failures, retryBackoff, maxBackoff), m.ID)
		return nil, nil, nil, false
	}
	done = w.pending
	w.pending = nil
	w.failures = 0
	w.stopTimer()
	return done, m.Results, m.Err, true
}

// Retry resends the request if it is still outstanding.
func (w *Writer) Retry(ctx actor.Context, m Retry) {
	switch {
	case w.syncing && m.ID == "":
		w.Sync(ctx)
	case w.pending != nil && w.pending.ID == m.ID:
		w.send(ctx)
	}
}

// Unheard handles a dead letter response, which does not identify the undelivered request. It may have been
// the Writer's, so that request is resent soon. Duplicates are harmless.
func (w *Writer) Unheard(ctx actor.Context, _ *actor.DeadLetterResponse) {
	if !w.Busy() {
		return
	}
	id := ""
	if w.pending != nil {
		id = w.pending.ID
	}
	w.failures++
	w.scheduleRetry(ctx, backoff.Delay(w.failures, deadLetterBackoff, maxBackoff), id)
}

func (w *Writer) send(ctx actor.Context) {
	ctx.Request(w.registry(), w.pending)
	w.scheduleRetry(ctx, commitTimeout, w.pending.ID)
}

func (w *Writer) scheduleRetry(ctx actor.Context, d time.Duration, id string) {
	w.stopTimer()
	w.cancelRetry = w.work.After(ctx, d, Retry{id})
}

// stopTimer cancels the retry and releases the timer's memory, which matters with one Writer per pod.
func (w *Writer) stopTimer() {
	if w.cancelRetry != nil {
		w.cancelRetry()
		w.cancelRetry = nil
	}
}
