// Package writer sends one actor's writes to the registry, one commit at a time. It retries a
// commit with the same ID until the outcome is known.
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
	"github.com/troupe-sh/troupe/internal/tracing"
)

const (
	silence = 10 * time.Second       // an answer that takes longer was lost with whoever owed it
	hush    = time.Second            // the same of a Sync: nothing can be done before its answer, and asking costs little
	backoff = 500 * time.Millisecond // after "try again"; doubles
	absence = 50 * time.Millisecond  // while there is no registry: it is about to start, or to start again; doubles
	longest = 2 * time.Second        // of both
)

// Alone is how long an actor of a machine waits for the answer to Sync before it
// begins without: nobody may lead for long, and containers have to run. Its
// commits wait until there is an answer.
const Alone = 5 * time.Second

// Writer is one actor instance's way to write. Make it with New in the actor's
// producer, and hand it the actor's *command.Committed and Retry messages.
type Writer struct {
	registry func() *actor.PID
	work     mailbox.Work
	start    string
	ordinal  uint64
	pending  *command.Commit
	syncing  bool
	forget   context.CancelFunc // the Retry that is set
	fails    int                // times in a row that it was to try again, or heard by nobody
	asked    time.Time          // first of what is pending
}

// Retry is what a Writer tells its actor when a commit has to be asked again.
type Retry struct{ ID string }

// New returns a Writer that asks whoever registry names at the time.
func New(registry func() *actor.PID, work mailbox.Work) *Writer {
	return &Writer{registry: registry, work: work}
}

// Sync asks the registry to answer Synced once all that was written before has
// settled. Hand Synced the answer.
func (w *Writer) Sync(ctx actor.Context) {
	if !w.syncing {
		w.syncing, w.asked = true, w.work.Now()
	}
	ctx.Request(w.registry(), &command.Sync{})
	w.wait(ctx, hush, "")
}

// Synced takes the answer to Sync. It returns false when none is awaited: that
// was asked twice, and the actor has begun.
func (w *Writer) Synced() bool {
	if !w.syncing {
		return false
	}
	w.syncing, w.fails = false, 0
	w.rest()
	return true
}

// Busy tells whether an answer is awaited.
func (w *Writer) Busy() bool { return w.pending != nil || w.syncing }

// Commit sends changes. The actor must not be Busy.
func (w *Writer) Commit(ctx actor.Context, changes ...command.Change) {
	if w.Busy() {
		panic(fmt.Errorf("%s: a commit is already in flight", ctx.Self().Id))
	}
	if w.start == "" {
		w.start = string(w.work.NewUID())[:8]
	}
	w.ordinal++
	w.pending = &command.Commit{
		ID:      fmt.Sprintf("%s#%s#%d", ctx.Self().Id, w.start, w.ordinal),
		Author:  command.Author{Actor: ctx.Self().Id, Trace: because(ctx).Binary()},
		Changes: changes,
	}
	w.asked = w.work.Now()
	w.ask(ctx)
}

// Waits is since when an answer has been awaited for longer than one takes; zero:
// none has.
func (w *Writer) Waits() time.Time {
	if !w.Busy() || w.work.Now().Sub(w.asked) < hush {
		return time.Time{}
	}
	return w.asked
}

// because is the trace that a write is a part of. One that an actor makes by itself
// begins one, if not much else is traced.
func because(ctx actor.Context) tracing.Context {
	t := tracing.Of(ctx)
	if t.Traced() {
		return t.Context
	}
	return t.Spans.Spare()
}

// Committed takes an answer. It returns false while there is nothing for the
// actor to do: the answer is an old one, or the commit is asked again. An error
// is final: nothing was written, and the actor may decide anew.
func (w *Writer) Committed(ctx actor.Context, m *command.Committed) (done *command.Commit, results []command.Result, err error, ok bool) {
	if w.pending == nil || m.ID != w.pending.ID {
		return nil, nil, nil, false
	}
	if errors.Is(m.Err, journal.ErrUnknownOutcome) || apierrors.IsTooManyRequests(m.Err) || apierrors.IsServiceUnavailable(m.Err) {
		w.fails++
		w.wait(ctx, mailbox.Pause(w.fails, backoff, longest), m.ID)
		return nil, nil, nil, false
	}
	done, w.pending, w.fails = w.pending, nil, 0
	w.rest()
	return done, m.Results, m.Err, true
}

// Retry asks again if the commit still waits for its answer.
func (w *Writer) Retry(ctx actor.Context, m Retry) {
	switch {
	case w.syncing && m.ID == "":
		w.Sync(ctx)
	case w.pending != nil && w.pending.ID == m.ID:
		w.ask(ctx)
	}
}

// Unheard takes word that nobody was there to take a request; of which one it
// does not say. In case it was the registry's, that is asked again soon: twice
// does no harm.
func (w *Writer) Unheard(ctx actor.Context, _ *actor.DeadLetterResponse) {
	if !w.Busy() {
		return
	}
	id := ""
	if w.pending != nil {
		id = w.pending.ID
	}
	w.fails++
	w.wait(ctx, mailbox.Pause(w.fails, absence, longest), id)
}

func (w *Writer) ask(ctx actor.Context) {
	ctx.Request(w.registry(), w.pending)
	w.wait(ctx, silence, w.pending.ID)
}

func (w *Writer) wait(ctx actor.Context, d time.Duration, id string) {
	w.rest()
	w.forget = w.work.After(ctx, d, Retry{id})
}

// rest lets go of the timer, too: there is a writer for each pod.
func (w *Writer) rest() {
	if w.forget != nil {
		w.forget()
		w.forget = nil
	}
}
