package reconcile

import (
	"cmp"
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
)

// Task is slow work that runs in the background for a Decider.
type Task struct {
	// Name identifies the task. A running task continues as long as decisions return the same name.
	Name string
	Do   func(context.Context) (any, error)
	// Done is called in the actor, before the next decision.
	Done func(result any, err error)
	// ReportAfter is how long the task can run without calling progress.Report before it is overdue; 0 means ten
	// minutes. An overdue task keeps running.
	ReportAfter time.Duration
}

type runningTask struct {
	*Task
	cancel context.CancelFunc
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
		deadline := step.ReportSilence(cmp.Or(t.ReportAfter, 10*time.Minute))
		r.task.cancel = step.Call(ctx, r.work, "run task", deadline, t.Do, func(ctx actor.Context, result any, err error) {
			r.task = runningTask{}
			t.Done(result, err)
			r.reconcile(ctx)
		})
	}
}
