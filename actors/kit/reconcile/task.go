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

// run starts t unless it is the running task, which it cancels otherwise. t may be nil.
func (r *reconciler) run(ctx actor.Context, running *runningTask, t *Task) {
	if running.Task != nil {
		if t != nil && t.Name == running.Name {
			return
		}
		running.cancel()
	}
	*running = runningTask{Task: t}
	if t != nil {
		deadline := step.ReportSilence(cmp.Or(t.ReportAfter, 10*time.Minute))
		running.cancel = step.Call(ctx, r.work, "run task", deadline, t.Do, func(ctx actor.Context, result any, err error) {
			*running = runningTask{}
			t.Done(result, err)
			r.reconcile(ctx)
		})
	}
}
