// Package overdue reports the background calls of all actors on this node that pass their deadlines.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     mailbox.Call *command.Committed writer.Retry
//	Emits       *command.Commit with an Event, to the registry
//	On restart  reports the calls that are still overdue again
package overdue

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// quietPeriod is the shortest time between two Events about the same job.
const quietPeriod = 10 * time.Minute

// Config holds the actor's dependencies.
type Config struct {
	Kernel   mailbox.Kernel
	Log      *slog.Logger
	Node     string
	Hub      *journal.Hub
	Registry func() *actor.PID
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		return &reporter{config: c, work: work, writer: writer.New(c.Registry, work), reportedAt: map[job]time.Time{}}
	}
}

type reporter struct {
	config      Config
	work        mailbox.Work
	writer      *writer.Writer
	unsubscribe func()
	reportedAt  map[job]time.Time
	queue       []report // at most one for each job, however long writes fail
}

// job is what a call has in common with its retries.
type job struct {
	name  string
	about mailbox.Subject
}

type report struct {
	job   job
	event command.Change
}

// Receive implements [actor.Actor].
func (r *reporter) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		r.subscribe(ctx)
	case mailbox.Call:
		r.report(ctx, m)
	case *command.Committed:
		r.writer.Committed(ctx, m) // a rejected Event is dropped, because the log has the call too
		r.writeNext(ctx)
	case writer.Retry:
		r.writer.Retry(ctx, m)
	case *actor.DeadLetterResponse:
		r.writer.Unheard(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		r.work.Cancel()
		if r.unsubscribe != nil {
			r.unsubscribe()
		}
	default:
		supervise.Unknown(ctx)
	}
}

func (r *reporter) subscribe(ctx actor.Context) {
	system, self := ctx.ActorSystem(), ctx.Self()
	subscription := system.EventStream.Subscribe(func(event any) {
		if call, ok := event.(mailbox.Call); ok {
			system.Root.Send(self, call)
		}
	})
	r.unsubscribe = func() { system.EventStream.Unsubscribe(subscription) }
	for _, call := range supervise.Calls(system) {
		if call.Overdue {
			r.report(ctx, call)
		}
	}
}

func (r *reporter) report(ctx actor.Context, call mailbox.Call) {
	now := r.work.Now()
	maps.DeleteFunc(r.reportedAt, func(_ job, at time.Time) bool { return now.Sub(at) >= quietPeriod })
	late := job{call.Name, call.About}
	if _, recent := r.reportedAt[late]; recent {
		return
	}
	r.reportedAt[late] = now
	r.config.Log.Warn("a background call is overdue", "actor", call.Caller.Path, "call", call.Name, "age", call.Age.Round(time.Second))
	about := subjectOf(call, r.config.Hub.Snapshot(), r.config.Node)
	r.queue = slices.DeleteFunc(r.queue, func(queued report) bool { return queued.job == late })
	r.queue = append(r.queue, report{late, event(call, about, r.config.Node, now)})
	r.writeNext(ctx)
}

// writeNext commits one Event, so that a rejection affects no other.
func (r *reporter) writeNext(ctx actor.Context) {
	if r.writer.Busy() || len(r.queue) == 0 {
		return
	}
	r.writer.Commit(ctx, r.queue[0].event)
	r.queue = slices.Delete(r.queue, 0, 1)
}
