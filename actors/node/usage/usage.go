// Package usage measures the resource usage of this node and its pods.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     pod.AskUsage pod.AskUsagePast AskLimits
//	Emits       pod.UsageOf, *pod.UsagePast or LimitsReached to the requester
//	On restart  loses its measurements and pending requests; the requesters retry
package usage

import (
	"context"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Host measures the whole host's usage. runtime/host implements it.
type Host interface {
	Usage(ctx context.Context) (container.Use, error)
}

// Config holds the actor's dependencies.
type Config struct {
	Kernel  mailbox.Kernel // provides the clock, timers and background calls
	Log     *slog.Logger
	Runtime container.Runtime
	Host    Host
}

type (
	// AskLimits requests LimitsReached. Unlike [pod.AskUsage], it does not raise the sampling rate.
	AskLimits struct{}

	// LimitsReached lists the containers that are at one of their limits. It is immutable.
	LimitsReached struct {
		Containers []LimitState
		Err        error
	}
)

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		return &usage{config: c, work: c.Kernel.New(), points: &points{}, history: history{pods: map[types.UID]series{}}, latest: pod.UsageOf{Err: errNotYet}}
	}
}

type usage struct {
	config     Config
	work       mailbox.Work
	points     *points // the latest sample and its baseline
	history    history
	latest     pod.UsageOf // the response to pod.AskUsage
	measuring  bool
	measuredAt time.Time
	queriedAt  time.Time
	waiting    []*actor.PID       // for the running measurement; bounded by the API server's concurrency limit
	cancel     context.CancelFunc // cancels the timer of the next measurement

	limits           limitStates
	reached          LimitsReached // the response to AskLimits
	waitingForLimits []*actor.PID
}

// The actor's internal messages.
type (
	due    struct{} // a measurement is due
	looked struct { // its result, computed outside the actor
		points *points
		usage  *pod.Usage
		limits limitStates
		err    error
	}
)

// Receive implements [actor.Actor].
func (u *usage) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started, due:
		u.measure(ctx)
	case pod.AskUsage:
		u.query(ctx, ctx.Sender())
	case pod.AskUsagePast:
		u.queriedAt = u.work.Now() // raises the sampling rate while a client is watching
		if who := ctx.Sender(); who != nil {
			ctx.Send(who, u.history.snapshot(m.Pod))
		}
	case AskLimits:
		u.askLimits(ctx, ctx.Sender())
	case looked:
		u.measured(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		u.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// query replies from a fresh sample, measuring first if necessary.
func (u *usage) query(ctx actor.Context, who *actor.PID) {
	if who == nil {
		return
	}
	u.queriedAt = u.work.Now()
	if !u.measuring && u.latest.Err == nil && u.queriedAt.Sub(u.measuredAt) < resolution {
		ctx.Send(who, u.latest)
		return
	}
	u.waiting = append(u.waiting, who)
	u.measure(ctx)
}

func (u *usage) askLimits(ctx actor.Context, who *actor.PID) {
	switch {
	case who == nil:
	case u.work.Now().Sub(u.measuredAt) < limitsMaxAge:
		ctx.Send(who, u.reached)
	default:
		u.waitingForLimits = append(u.waitingForLimits, who)
		u.measure(ctx)
	}
}

func (u *usage) measure(ctx actor.Context) {
	if u.measuring {
		return
	}
	u.measuring = true
	if u.cancel != nil {
		u.cancel()
		u.cancel = nil
	}
	// Copied, because the function below runs outside the actor.
	runtime, host := u.config.Runtime, u.config.Host
	previous, limits := u.points, u.limits
	u.work.Go(ctx, func(c context.Context) any {
		var s sample
		var err error
		if s.node, err = host.Usage(c); err != nil {
			return looked{err: err}
		}
		if s.containers, err = runtime.Usage(c); err != nil {
			return looked{err: err}
		}
		next := previous.add(s)
		return looked{points: next, usage: next.usage(), limits: limits.add(s.containers)}
	})
}

func (u *usage) measured(ctx actor.Context, l looked) {
	if l.err != nil && u.latest.Err == nil {
		u.config.Log.Warn("failed to measure resource usage", "error", l.err)
	}
	u.measuring = false
	u.measuredAt = u.work.Now()
	u.latest = pod.UsageOf{Usage: l.usage, Err: l.err}
	if l.err == nil {
		u.points, u.limits = l.points, l.limits
		u.history.add(l.usage)
	}
	for _, who := range u.waiting {
		ctx.Send(who, u.latest)
	}
	u.reached = LimitsReached{l.limits.reached(), l.err}
	for _, who := range u.waitingForLimits {
		ctx.Send(who, u.reached)
	}
	u.waiting, u.waitingForLimits = nil, nil
	next := idleEvery
	if !u.queriedAt.IsZero() && u.measuredAt.Sub(u.queriedAt) < activeFor {
		next = resolution
	}
	u.cancel = u.work.After(ctx, next, due{})
}
