package certificates

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/command"
)

// tasks keeps the outcome of an actor's last call to the issuer until the changes that follow
// from it are written. A refused write therefore never repeats a call, such as a new order.
type tasks struct {
	outcome  *outcome
	consumed bool // the last decision has used outcome

	// The task named delayedTask does not run again before nextRun.
	delayedTask string
	nextRun     time.Time
	runs        int // how many times in a row delayedTask was delayed
}

type outcome struct {
	name  string
	value any
	err   error
}

// Answered implements [reconcile.Reviewer]. It receives the results of a decision's writes, of which the
// certificate's record comes first if it has changed.
func (t *tasks) Answered(_ []command.Change, results []command.Result, err error) {
	if err == nil && results[0].Err == nil {
		t.dropConsumedOutcome()
	}
}

func (t *tasks) dropConsumedOutcome() {
	if t.consumed {
		t.outcome, t.consumed = nil, false
	}
}

// await returns the outcome of a step, or starts the step in the background and returns done == false; it never
// blocks. A change of the desired certificate or of the configuration makes it a different task, which cancels the
// running one.
func await[T any](p *reconciliation, step string, do func(context.Context) (T, error)) (value T, done bool, err error) {
	name := p.taskName(step)
	if o := p.outcome; o != nil && o.name == name {
		p.consumed = true
		return o.value.(T), true, o.err
	}
	if p.decision.Task == nil && (p.delayedTask != name || p.reachedOrRequeue(p.nextRun)) {
		t, namespace := &p.state.tasks, p.key.Namespace
		p.decision.Task = &reconcile.Task{
			Name: name,
			Do:   func(ctx context.Context) (any, error) { return do(certificate.ForNamespace(ctx, namespace)) },
			Done: func(value any, err error) { t.outcome = &outcome{name, value, err} },
		}
	}
	return value, false, nil
}

// repeatAfter delays the next run of a step, and returns how many times in a row it has run.
func (p *reconciliation) repeatAfter(step string, delay time.Duration) int {
	if name := p.taskName(step); p.delayedTask != name {
		p.delayedTask, p.runs = name, 0
	}
	p.nextRun = p.now.Add(delay)
	p.reachedOrRequeue(p.nextRun) // called only to schedule the next decision
	p.runs++
	return p.runs
}

func (p *reconciliation) taskName(step string) string {
	return step + " " + p.targetDigest() + " " + p.configDigest
}
