// Package notifications sends the cluster's problems to the destinations of "troupe notify". Without
// a destination it has no timer and runs no check.
//
// It does not use package reconcile, because its deliveries run concurrently, and continue while writes fail.
//
//	Supervisor  control/controllers
//	Accepts     *command.Synced *command.Committed writer.Retry
//	Emits       *command.Sync *command.Commit to the registry
//	On restart  resumes from the Notifier objects, and repeats at most one message for each destination
package notifications

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/writer"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const verifyTimeout = 10 * time.Second

// Ports are the actor's connections to the agent and to the outside.
type Ports struct {
	Cluster  string // the cluster's name
	Problems func(ctx context.Context, known []api.Key) (problem.Report, error)
	Send     notify.Send
}

// Config holds the actor's dependencies.
type Config struct {
	reconcile.Deps
	Ports
	Log *slog.Logger
	// VerifyLeader confirms with a quorum that this node leads.
	VerifyLeader func(context.Context) error
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		work := c.Kernel.New()
		a := &notifier{config: c, work: work, writer: writer.New(c.Registry, work), state: &state{replica: c.Hub, cluster: c.Cluster}, cancelTimer: func() {}}
		a.secrets = follow.Changes[journal.Changed]{
			What: api.Secrets,
			Begin: func(wake func()) (follow.Source[journal.Changed], func(actor.Context)) {
				return follow.Hub(c.Hub, wake, api.Secrets), a.reload
			},
			Apply: func(ctx actor.Context, changes []journal.Changed) {
				if slices.ContainsFunc(changes, func(c journal.Changed) bool { return hasDestinationName(c.Old) || hasDestinationName(c.New) }) {
					a.reload(ctx)
				}
			},
		}
		return a
	}
}

type notifier struct {
	config      Config
	work        mailbox.Work
	writer      *writer.Writer
	secrets     follow.Changes[journal.Changed]
	state       *state
	cancelTimer context.CancelFunc
}

// due is the timer message: a check, write or delivery may be due.
type due struct{}

// Receive implements [actor.Actor].
func (a *notifier) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		a.writer.Sync(ctx)
	case *command.Synced:
		if a.writer.Synced() {
			a.secrets.Follow(ctx)
		}
	case follow.Woken:
		a.secrets.Read(ctx, m)
	case due:
		a.runPlan(ctx)
	case step.Continuation:
		m.Run(ctx)
	case *command.Committed:
		if _, results, err, ok := a.writer.Committed(ctx, m); ok {
			for _, r := range results {
				err = errors.Join(err, r.Err)
			}
			if err != nil && !a.state.writeFailed {
				a.config.Log.Warn("cannot store the delivery state of notifications, so tests time out and a new leader can repeat messages", "error", err)
			}
			a.state.recordWrite(a.work.Now(), err)
			a.runPlan(ctx)
		}
	case writer.Retry:
		a.writer.Retry(ctx, m)
	case *actor.DeadLetterResponse:
		a.writer.Unheard(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		a.work.Cancel()
		a.secrets.Close()
	default:
		supervise.Unknown(ctx)
	}
}

func (a *notifier) reload(ctx actor.Context) {
	a.state.loadDestinations(a.work.Now())
	a.runPlan(ctx)
}

// runPlan starts the writes, check and deliveries that are due, and sets the timer for the next.
func (a *notifier) runPlan(ctx actor.Context) {
	p := a.state.decide(a.work.Now())
	config := a.config
	if len(p.changes) > 0 {
		a.writer.Commit(ctx, p.changes...)
	}
	if p.check {
		check := func(c context.Context) (problem.Report, error) { return config.Problems(c, p.recheck) }
		step.Call(ctx, a.work, "check for problems", step.CancelAfter(2*time.Minute), check, a.checked)
	}
	for _, next := range p.attempts {
		deliver := func(c context.Context) attempt { return config.deliver(c, next) }
		step.Do(ctx, a.work, "deliver notification", step.ReportAfter(2*time.Minute), deliver, a.attempted)
	}
	a.cancelTimer()
	if p.requeueAfter > 0 {
		a.cancelTimer = a.work.After(ctx, p.requeueAfter, due{})
	}
}

func (a *notifier) checked(ctx actor.Context, report problem.Report, err error) {
	if err != nil && !a.state.checkFailed {
		a.config.Log.Warn("cannot check the cluster for problems, so notifications and pings pause", "error", err)
	}
	a.state.recordCheck(a.work.Now(), report, err)
	a.runPlan(ctx)
}

func (a *notifier) attempted(ctx actor.Context, result attempt) {
	result.to.recordAttempt(a.work.Now(), result)
	a.runPlan(ctx)
}

// deliver sends nothing from a former leader, which would repeat its successor's messages or hide a lost quorum.
func (c Config) deliver(ctx context.Context, a attempt) attempt {
	verify, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	a.skipped = c.VerifyLeader(verify) != nil
	if !a.skipped {
		a.failure = c.Send(ctx, a.settings, a.message)
	}
	return a
}
