package reconcile

import (
	"context"

	"github.com/asynkron/protoactor-go/actor"
)

// Task is slow work that a Decider needs done, off the mailbox.
type Task struct {
	// Name tells it from others: the one under way goes on while decisions name it.
	Name string
	Do   func(context.Context) (any, error)
	// Done is called in the actor, before the next decision.
	Done func(result any, err error)
}

// running is the task under way.
type running struct {
	*Task
	cancel context.CancelFunc
}

type taskDone struct {
	task   *Task
	result any
	err    error
}

// run makes t the task under way; nil: none.
func (r *reconciler) run(ctx actor.Context, t *Task) {
	if r.task.Task != nil {
		if t != nil && t.Name == r.task.Name {
			return
		}
		r.task.cancel()
	}
	if r.task = (running{Task: t}); t != nil {
		r.task.cancel = r.work.Go(ctx, func(c context.Context) any {
			result, err := t.Do(c)
			return taskDone{t, result, err}
		})
	}
}

func (r *reconciler) ran(ctx actor.Context, m taskDone) {
	if m.task == r.task.Task {
		r.task = running{}
		m.task.Done(m.result, m.err)
		r.look(ctx)
	}
}
