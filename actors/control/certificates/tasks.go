package certificates

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/command"
)

// tasks keeps the outcome of an actor's last call to the issuer until the changes that follow
// from it are written. A refused write therefore never repeats a call, such as a new order.
type tasks struct {
	outcome  *outcome
	consumed bool // the last decision has used outcome

	// The task named paced does not run again before nextRun.
	paced   string
	nextRun time.Time
	runs    int
}

type outcome struct {
	name  string
	value any
	err   error
}

// Answered implements [reconcile.Reviewer].
func (t *tasks) Answered(_ []command.Change, results []command.Result, err error) {
	if err == nil && results[0].Err == nil {
		t.written()
	}
}

func (t *tasks) written() {
	if t.consumed {
		t.outcome, t.consumed = nil, false
	}
}

// await returns the outcome of a step, or starts the step. A change of the desired certificate or
// of the configuration makes it a different task, which cancels the running one.
func await[T any](p *reconciliation, step string, do func(context.Context) (T, error)) (value T, done bool, err error) {
	name := p.taskName(step)
	if o := p.outcome; o != nil && o.name == name {
		p.consumed = true
		return o.value.(T), true, o.err
	}
	if p.decision.Task == nil && (p.paced != name || p.reached(p.nextRun)) {
		t := &p.state.tasks
		p.decision.Task = &reconcile.Task{
			Name: name,
			Do:   func(ctx context.Context) (any, error) { return do(ctx) },
			Done: func(value any, err error) { t.outcome = &outcome{name, value, err} },
		}
	}
	return value, false, nil
}

// repeat delays the next run of a step, and returns how many times in a row it has run.
func (p *reconciliation) repeat(step string, delay time.Duration) int {
	if name := p.taskName(step); p.paced != name {
		p.paced, p.runs = name, 0
	}
	p.nextRun = p.now.Add(delay)
	p.reached(p.nextRun)
	p.runs++
	return p.runs
}

func (p *reconciliation) taskName(step string) string {
	return step + " " + p.target() + " " + p.config
}
