// Package reconcile is the reconcile loop that the control plane's actors share. After each change it calls
// a pure Decider, which compares desired and actual state in the hub (the local replica). It sends the
// resulting writes to the registry (the actor that orders all writes), one commit at a time.
//
//	Supervisor  control, or the family of its kind
//	Accepts     Look *command.Synced *command.Committed writer.Retry
//	Emits       *command.Sync *command.Commit to the registry
//	On restart  waits for its earlier writes to settle, then reconciles again
package reconcile

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Decider holds a controller's state and logic. It reads no clock and does no I/O except reading the hub.
type Decider interface {
	// Decide returns what to write now. It is called again after the writes have succeeded or failed.
	Decide(now time.Time) Decision
}

// Reviewer is a Decider that receives the results of its writes. Other Deciders find a rejected change still
// missing in the next Decide.
type Reviewer interface {
	Decider
	// Answered receives the last decision's changes with one result each, or with err if none was written.
	Answered(done []command.Change, results []command.Result, err error)
}

// Decision is the result of one reconcile.
type Decision struct {
	Changes []command.Change
	Again   time.Duration // if not 0, requeue after this time, or when the clock is stepped; ignored with Changes
	Task    *Task         // the task that should be running; ignored with Changes
	// LongTask is like Task, and runs concurrently with it, for work that must not delay the others.
	LongTask *Task
}

// Reminder is the interval for repeating an Event whose cause persists. Events expire after an hour.
const Reminder = 30 * time.Minute

// Unless drops the changes if old and updated are semantically equal.
func (d Decision) Unless(old, updated api.Object) Decision {
	if equality.Semantic.DeepEqual(old, updated) {
		d.Changes = nil
	}
	return d
}

// Follower is a Decider that maintains its own cache from watch events.
type Follower interface {
	Decider
	// Reset rebuilds the cache from the hub. It is called at startup and after missed changes.
	Reset()
	// Changed receives the subsequent changes, in order.
	Changed([]journal.Changed)
}

// Deps holds the dependencies of a reconciler.
type Deps struct {
	Hub      *journal.Hub      // the local replica
	Registry func() *actor.PID // the actor that receives the writes
	Kernel   mailbox.Kernel    // the source of time, timers and background work
	// Admit runs new pods through admission, outside the mailbox. Nil means that there is no
	// API server, as in the simulation: pods get only validation and Pod Security.
	Admit Admit
	// PreparePod defaults and validates a new pod, inside the mailbox. An actor that creates pods
	// needs it when Admit is nil. namespace is nil if the pod's namespace does not exist.
	PreparePod func(namespace *corev1.Namespace, pod *corev1.Pod) (api.Object, error)
}

// Admit runs admission. It returns the allowed changes, and the rejected ones with a result each. Changes in
// neither list are left for the next decision.
type Admit func(ctx context.Context, changes []command.Change) (allowed, rejected []command.Change, rejections []command.Result)

// Look asks the actor to reconcile.
type Look struct{}

// New returns the producer of a reconciler, which creates a new Decider at each start. It reconciles at
// startup, on Look, and whenever one of resources changes.
func New(d Deps, decider func(work mailbox.Work) Decider, resources ...string) actor.Producer {
	return func() actor.Actor {
		work := d.Kernel.New()
		r := &reconciler{deps: d, decider: decider(work), work: work, writer: writer.New(d.Registry, work)}
		if len(resources) > 0 {
			r.changes = watchResources(d.Hub, r.decider, resources)
		}
		return r
	}
}

// watchResources returns the watch that wakes a reconciler. If decider is a [Follower], the watch also updates its cache.
func watchResources(hub *journal.Hub, decider Decider, resources []string) *follow.Changes[journal.Changed] {
	follower, isFollower := decider.(Follower)
	reset := func(actor.Context) {
		if isFollower {
			follower.Reset()
		}
	}
	return &follow.Changes[journal.Changed]{
		What: strings.Join(resources, ", "),
		Begin: func(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
			return follow.Hub(hub, wake, resources...), reset
		},
		Apply: func(_ actor.Context, changes []journal.Changed) {
			if isFollower {
				follower.Changed(changes)
			}
		},
	}
}

type reconciler struct {
	deps          Deps
	decider       Decider
	work          mailbox.Work
	writer        *writer.Writer
	changes       *follow.Changes[journal.Changed] // nil if the actor watches nothing itself
	cancelRequeue context.CancelFunc
	requeueAt     time.Time // zero if no requeue is scheduled
	failingSince  time.Time // the first of the consecutive failed commits; zero after a success
	lastErr       error     // of the last commit
	notAdmitted   bool      // lastErr is from the admission of the object's pods, so its owner can see it

	task, longTask runningTask

	admitting bool     // Deps.Admit is running
	admission admitted // the admission result for the commit in flight
}

// timed is the message of the requeue timer.
type timed struct{}

// admitted is the result of admission.
type admitted struct {
	allowed, rejected []command.Change
	rejections        []command.Result
}

// Receive implements [actor.Actor].
func (r *reconciler) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		r.writer.Sync(ctx)
	case *command.Synced:
		if r.writer.Synced() {
			if r.changes != nil {
				r.changes.Follow(ctx)
			}
			r.reconcile(ctx)
		}
	case Look, timed:
		r.reconcile(ctx)
	case follow.Woken:
		r.changes.Read(ctx, m)
		r.reconcile(ctx)
	case step.Continuation:
		m.Run(ctx)
	case *command.Committed:
		r.committed(ctx, m)
	case writer.Retry:
		r.writer.Retry(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		r.work.Cancel()
		if r.changes != nil {
			r.changes.Close()
		}
	case *actor.DeadLetterResponse: // the registry is being restarted
		r.writer.Unheard(ctx, m)
	default:
		supervise.Unknown(ctx)
	}
}

func (r *reconciler) reconcile(ctx actor.Context) {
	if r.writer.Busy() || r.admitting {
		return // handling the reply triggers the next reconcile
	}
	r.requeueAfter(ctx, 0) // cancels the timer
	d := r.decider.Decide(r.work.Now())
	if len(d.Changes) > 0 {
		r.write(ctx, d.Changes)
		return
	}
	r.run(ctx, &r.task, d.Task)
	r.run(ctx, &r.longTask, d.LongTask)
	r.requeueAfter(ctx, d.Again)
}

// write commits changes, after admission if they create pods.
func (r *reconciler) write(ctx actor.Context, changes []command.Change) {
	if !slices.ContainsFunc(changes, createsPod) {
		r.writer.Commit(ctx, changes...)
		return
	}
	if r.deps.Admit == nil {
		r.admitted(ctx, r.deps.admitWithoutServer(changes))
		return
	}
	r.admitting = true
	admit := func(c context.Context) admitted {
		allowed, rejected, rejections := r.deps.Admit(c, changes)
		return admitted{allowed, rejected, rejections}
	}
	step.Do(ctx, r.work, "admit pods", step.ReportAfter(5*time.Minute), admit, r.admitted)
}

// admitted commits the changes that passed admission.
func (r *reconciler) admitted(ctx actor.Context, m admitted) {
	r.admitting = false
	r.admission = m
	if len(m.allowed) > 0 {
		r.writer.Commit(ctx, m.allowed...)
	} else {
		r.handleResults(ctx, nil, nil, nil) // nothing to commit; only the rejections are reported
	}
}

func createsPod(c command.Change) bool { return c.Op == command.Create && c.Key.Resource == "pods" }

// requeueAfter replaces the requeue timer. A d of 0 only cancels it.
func (r *reconciler) requeueAfter(ctx actor.Context, d time.Duration) {
	if r.cancelRequeue != nil {
		r.cancelRequeue()
		r.cancelRequeue, r.requeueAt = nil, time.Time{}
	}
	if d > 0 {
		r.cancelRequeue = r.work.AfterOrStep(ctx, d, timed{})
		r.requeueAt = r.work.Now().Add(d)
	}
}

const (
	backoffMin = 50 * time.Millisecond
	backoffMax = 30 * time.Second
)

func (r *reconciler) committed(ctx actor.Context, m *command.Committed) {
	if done, results, err, ok := r.writer.Committed(ctx, m); ok {
		r.handleResults(ctx, done.Changes, results, err)
	}
}

// handleResults merges the results of admission and commit, and reconciles again, with backoff after a failure.
func (r *reconciler) handleResults(ctx actor.Context, done []command.Change, results []command.Result, err error) {
	if len(r.admission.rejected) > 0 {
		// Clip makes append copy, which leaves the callers' arrays unchanged.
		done = append(slices.Clip(done), r.admission.rejected...)
		if err == nil {
			results = append(slices.Clip(results), r.admission.rejections...)
		}
	}
	r.notAdmitted = err == nil && len(r.admission.rejections) > 0
	r.admission = admitted{}
	r.lastErr = err
	for i, result := range results {
		if result.Err != nil && done[i].Key.Resource != "events" { // a rejected Event causes no backoff
			r.lastErr = result.Err
		}
	}
	if reviewer, ok := r.decider.(Reviewer); ok {
		reviewer.Answered(done, results, err)
	}
	if r.lastErr == nil {
		r.failingSince = time.Time{}
		r.reconcile(ctx)
		return
	}
	now := r.work.Now()
	if r.failingSince.IsZero() {
		r.failingSince = now
	}
	// Wait as long as writes have been failing, which doubles the delay with each retry. Counting attempts
	// instead would reach backoffMax in one short outage, because every watch event also triggers an attempt.
	r.requeueAfter(ctx, min(max(now.Sub(r.failingSince), backoffMin), backoffMax))
}
