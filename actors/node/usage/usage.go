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
	"github.com/troupe-sh/troupe/actors/kit/step"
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
		u := &usage{config: c, work: c.Kernel.New(), points: &points{}, history: history{pods: map[types.UID]series{}}, latest: pod.UsageOf{Err: errNotYet}}
		u.sync = step.Sync{Work: u.work, Name: "next measurement", Pass: u.measure}
		return u
	}
}

type usage struct {
	config     Config
	work       mailbox.Work
	points     *points // the latest sample and its baseline
	history    history
	latest     pod.UsageOf // the response to pod.AskUsage
	sync       step.Sync
	measuredAt time.Time
	queriedAt  time.Time
	waiting    []*actor.PID // for the running measurement; bounded by the API server's concurrency limit

	limits           limitStates
	reached          LimitsReached // the response to AskLimits
	waitingForLimits []*actor.PID
}

// measurement is a new sample with the values that derive from it.
type measurement struct {
	points *points
	usage  *pod.Usage
	limits limitStates
}

// Receive implements [actor.Actor].
func (u *usage) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		u.sync.Start(ctx)
	case pod.AskUsage:
		u.query(ctx, ctx.Sender())
	case pod.AskUsagePast:
		u.queriedAt = u.work.Now() // raises the sampling rate while a client is watching
		if who := ctx.Sender(); who != nil {
			ctx.Send(who, u.history.snapshot(m.Pod))
		}
	case AskLimits:
		u.askLimits(ctx, ctx.Sender())
	case step.Continuation:
		m.Run(ctx)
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
	if !u.sync.Running() && u.latest.Err == nil && u.queriedAt.Sub(u.measuredAt) < resolution {
		ctx.Send(who, u.latest)
		return
	}
	u.waiting = append(u.waiting, who)
	u.ensureMeasuring(ctx)
}

func (u *usage) askLimits(ctx actor.Context, who *actor.PID) {
	switch {
	case who == nil:
	case u.work.Now().Sub(u.measuredAt) < limitsMaxAge:
		ctx.Send(who, u.reached)
	default:
		u.waitingForLimits = append(u.waitingForLimits, who)
		u.ensureMeasuring(ctx)
	}
}

func (u *usage) ensureMeasuring(ctx actor.Context) {
	if !u.sync.Running() {
		u.sync.Start(ctx)
	}
}

func (u *usage) measure(ctx actor.Context) {
	// Copied, because the function below runs outside the actor.
	runtime, host := u.config.Runtime, u.config.Host
	previous, limits := u.points, u.limits
	step.Call(ctx, u.work, "measure usage", step.CancelAfter(time.Minute), func(c context.Context) (measurement, error) {
		var s sample
		var err error
		if s.node, err = host.Usage(c); err != nil {
			return measurement{}, err
		}
		if s.containers, err = runtime.Usage(c); err != nil {
			return measurement{}, err
		}
		next := previous.add(s)
		return measurement{points: next, usage: next.usage(), limits: limits.add(s.containers)}, nil
	}, u.measured)
}

func (u *usage) measured(ctx actor.Context, m measurement, err error) {
	if err != nil && u.latest.Err == nil {
		u.config.Log.Warn("failed to measure resource usage", "error", err)
	}
	u.measuredAt = u.work.Now()
	u.latest = pod.UsageOf{Usage: m.usage, Err: err}
	if err == nil {
		u.points, u.limits = m.points, m.limits
		u.history.add(m.usage)
	}
	for _, who := range u.waiting {
		ctx.Send(who, u.latest)
	}
	u.reached = LimitsReached{m.limits.reached(), err}
	for _, who := range u.waitingForLimits {
		ctx.Send(who, u.reached)
	}
	u.waiting, u.waitingForLimits = nil, nil
	next := idleEvery
	if !u.queriedAt.IsZero() && u.measuredAt.Sub(u.queriedAt) < activeFor {
		next = resolution
	}
	u.sync.Done(ctx, next)
}
