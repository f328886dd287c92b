// Package reconcile is the reconcile loop (the "shell") that the control tree's actors share.
// After each change it calls a pure Decider, which compares desired and actual state, and
// sends the resulting writes to the registry, one commit at a time.
//
//	Supervisor  control, or the family of its kind
//	Accepts     Look *command.Synced *command.Committed writer.Retry
//	Emits       *command.Sync *command.Commit to the registry
//	On restart  waits for its earlier writes to settle, then reconciles again
package reconcile

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Decider holds an actor's state and decides. It reads no clock and does no I/O
// beyond reading the hub.
type Decider interface {
	// Decide returns what to write now. It is called again once that is written or
	// refused.
	Decide(now time.Time) Decision
}

// Reviewer is a Decider that looks at what became of its decisions. To any other a
// change that was refused is one that is still to be made.
type Reviewer interface {
	Decider
	// Answered tells what became of the changes of the last decision, or err
	// when none of them was written.
	Answered(done []command.Change, results []command.Result, err error)
}

// Decision is what a Decider wants.
type Decision struct {
	Changes []command.Change
	Again   time.Duration // if not 0, decide again after this time, or when the clock is stepped
	Task    *Task         // to be under way, if there are no changes
}

// Reminder is how long after an event it is said again if it still holds: events
// are kept for an hour.
const Reminder = 30 * time.Minute

// Unless takes back the changes if was and is are equal: nothing to write.
func (d Decision) Unless(was, is api.Object) Decision {
	if equality.Semantic.DeepEqual(was, is) {
		d.Changes = nil
	}
	return d
}

// Follower is a Decider that hears of every change of some resources itself.
type Follower interface {
	Decider
	// Reset begins anew from what the hub holds: at start, and when changes were missed.
	Reset()
	// Changed tells what happened since, in order.
	Changed([]journal.Changed)
}

// Deps is what every such actor needs.
type Deps struct {
	Hub      *journal.Hub
	Registry func() *actor.PID
	Kernel   mailbox.Kernel
	// Admit runs new pods through admission, outside the mailbox. Nil means that there is no
	// API server, as in the simulation: pods get only validation and Pod Security.
	Admit Admit
	// PreparePod defaults and validates a new pod, inside the mailbox. An actor that creates pods
	// needs it when Admit is nil. namespace is nil if the pod's namespace does not exist.
	PreparePod func(namespace *corev1.Namespace, pod *corev1.Pod) (api.Object, error)
}

// Admit returns the changes that may be made, and those that are refused with why. The rest
// is left for the next decision.
type Admit func(ctx context.Context, changes []command.Change) (may, refused []command.Change, why []command.Result)

// Look asks the actor to compare what is desired with what is again.
type Look struct{}

// New returns what spawns an actor that does what a fresh decider decides. It looks
// whenever one of these resources changes; without any it waits for Look.
func New(d Deps, decider func(work mailbox.Work) Decider, resources ...string) actor.Producer {
	return func() actor.Actor {
		work := d.Kernel.New()
		r := &reconciler{deps: d, decider: decider(work), work: work, writer: writer.New(d.Registry, work)}
		if len(resources) > 0 {
			f, follows := r.decider.(Follower)
			r.changes = &follow.Changes[journal.Changed]{
				What: strings.Join(resources, ", "),
				Begin: func(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
					return follow.Hub(d.Hub, wake, resources...), func(actor.Context) {
						if follows {
							f.Reset()
						}
					}
				},
				Apply: func(_ actor.Context, changes []journal.Changed) {
					if follows {
						f.Changed(changes)
					}
				},
			}
		}
		return r
	}
}

type reconciler struct {
	deps    Deps
	decider Decider
	work    mailbox.Work
	writer  *writer.Writer
	changes *follow.Changes[journal.Changed] // nil: others tell it to look
	again   context.CancelFunc
	due     time.Time // when it looks again by itself; zero: never
	failing time.Time // since when no commit has been written whole; zero if the last one was
	refusal error     // what was said of the last one then

	task running

	admitting bool     // what was decided is held to the rules
	refused   admitted // what they refused of the commit under way
}

// What a reconciler tells itself.
type (
	timed    struct{}
	admitted struct {
		may, refused []command.Change
		why          []command.Result
	}
)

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
			r.look(ctx)
		}
	case Look, timed:
		r.look(ctx)
	case follow.Woken:
		r.changes.Read(ctx, m)
		r.look(ctx)
	case admitted:
		r.admitted(ctx, m)
	case taskDone:
		r.ran(ctx, m)
	case *command.Committed:
		r.answered(ctx, m)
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

func (r *reconciler) look(ctx actor.Context) {
	if r.writer.Busy() || r.admitting {
		return // the answer brings us back
	}
	r.later(ctx, 0)
	d := r.decider.Decide(r.work.Now())
	if len(d.Changes) > 0 {
		r.write(ctx, d.Changes)
		return
	}
	r.run(ctx, d.Task)
	r.later(ctx, d.Again)
}

// write commits changes, once rules that concern them have been heard.
func (r *reconciler) write(ctx actor.Context, changes []command.Change) {
	if !slices.ContainsFunc(changes, makesPod) {
		r.writer.Commit(ctx, changes...)
		return
	}
	if r.deps.Admit == nil {
		r.admitted(ctx, r.deps.admitWithoutServer(changes))
		return
	}
	r.admitting = true
	r.work.Go(ctx, func(c context.Context) any {
		may, refused, why := r.deps.Admit(c, changes)
		return admitted{may, refused, why}
	})
}

// admitted commits the changes that passed admission.
func (r *reconciler) admitted(ctx actor.Context, m admitted) {
	r.admitting = false
	r.refused = m
	if len(m.may) > 0 {
		r.writer.Commit(ctx, m.may...)
	} else {
		r.settled(ctx, nil, nil, nil)
	}
}

func makesPod(c command.Change) bool { return c.Op == command.Create && c.Key.Resource == "pods" }

// later sets when to look again by itself; 0 is never.
func (r *reconciler) later(ctx actor.Context, d time.Duration) {
	if r.again != nil {
		r.again()
		r.again, r.due = nil, time.Time{}
	}
	if d > 0 {
		r.again, r.due = r.work.AfterOrStep(ctx, d, timed{}), r.work.Now().Add(d)
	}
}

const (
	backoffMin = 50 * time.Millisecond
	backoffMax = 30 * time.Second
)

func (r *reconciler) answered(ctx actor.Context, m *command.Committed) {
	if done, results, err, ok := r.writer.Committed(ctx, m); ok {
		r.settled(ctx, done.Changes, results, err)
	}
}

// settled goes on once it is known what became of a decision.
func (r *reconciler) settled(ctx actor.Context, done []command.Change, results []command.Result, err error) {
	if len(r.refused.refused) > 0 {
		done = append(slices.Clip(done), r.refused.refused...)
		if err == nil {
			results = append(slices.Clip(results), r.refused.why...)
		}
	}
	r.refused = admitted{}
	r.refusal = err
	for i, result := range results {
		if result.Err != nil && done[i].Key.Resource != "events" {
			r.refusal = result.Err
		}
	}
	if reviewer, ok := r.decider.(Reviewer); ok {
		reviewer.Answered(done, results, err)
	}
	if r.refusal == nil {
		r.failing = time.Time{}
		r.look(ctx)
		return
	}
	now := r.work.Now()
	if r.failing.IsZero() {
		r.failing = now
	}
	// As long again as it has failed so far, which doubles from try to try. What
	// changes meanwhile has it tried sooner, and may happen a dozen times in one
	// short fault: those tries must not add up to half a minute.
	r.later(ctx, min(max(now.Sub(r.failing), backoffMin), backoffMax))
}

// Object is what a record holds, nil without one. A record that cannot be
// decoded is a broken invariant.
func Object(record *journal.Record) api.Object {
	if record == nil {
		return nil
	}
	object, err := record.Object()
	if err != nil {
		panic(fmt.Errorf("read %s: %w", record.Key, err))
	}
	return object
}

// Closing tells whether a namespace takes nothing new.
func Closing(hub *journal.Hub, namespace string) bool {
	ns := Lookup(hub)(api.Key{Resource: "namespaces", Name: namespace})
	return ns == nil || ns.GetDeletionTimestamp() != nil
}

// Lookup reads the hub by key; nil for what is not there.
func Lookup(hub *journal.Hub) func(api.Key) api.Object {
	return func(key api.Key) api.Object {
		record, _ := hub.Get(key)
		return Object(record)
	}
}
