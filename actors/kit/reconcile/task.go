package reconcile

import (
	"context"

	"github.com/asynkron/protoactor-go/actor"
)

// Task is slow work that runs in the background for a Decider.
type Task struct {
	// Name identifies the task. A running task continues as long as decisions return the same name.
	Name string
	Do   func(context.Context) (any, error)
	// Done is called in the actor, before the next decision.
	Done func(result any, err error)
}

type runningTask struct {
	*Task
	cancel context.CancelFunc
}

type taskDone struct {
	task   *Task
	result any
	err    error
}

// run starts t unless it is already running, and cancels any other task. t may be nil.
func (r *reconciler) run(ctx actor.Context, t *Task) {
	if r.task.Task != nil {
		if t != nil && t.Name == r.task.Name {
			return
		}
		r.task.cancel()
	}
	r.task = runningTask{Task: t}
	if t != nil {
		r.task.cancel = r.work.Go(ctx, func(c context.Context) any {
			result, err := t.Do(c)
			return taskDone{t, result, err}
		})
	}
}

func (r *reconciler) taskFinished(ctx actor.Context, m taskDone) {
	if m.task == r.task.Task {
		r.task = runningTask{}
		m.task.Done(m.result, m.err)
		r.reconcile(ctx)
	}
}
