// Package probe periodically runs one startup, liveness or readiness probe of one container.
//
//	Supervisor  its pod worker: 5 restarts in 10m
//	Accepts     pod.Examine pod.Rest
//	Emits       pod.Hello pod.Health pod.Note to its parent
//	On restart  loses its state and requests it from its parent, which sends pod.Examine if the probe should run
package probe

import (
	"context"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// New returns the producer of probe actors.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &probe{config: c, work: c.Kernel.New()} }
}

type probe struct {
	config Config
	work   mailbox.Work
	state  state
	next   step.Timer         // starts the next attempt
	cancel context.CancelFunc // cancels the latest attempt
}

// answered is the result of an attempt.
type answered struct {
	epoch  uint64
	answer pod.Answer
}

// Receive implements [actor.Actor].
func (p *probe) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		ctx.Request(ctx.Parent(), pod.Hello{})
	case pod.Examine:
		p.apply(ctx, p.state.start(m, p.work.Now()))
	case pod.Rest:
		p.apply(ctx, p.state.stop())
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		p.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// apply executes the state machine's effects.
func (p *probe) apply(ctx actor.Context, todo []effect) {
	for _, e := range todo {
		switch e := e.(type) {
		case cancelAttempt:
			p.next.Stop()
			if p.cancel != nil {
				p.cancel()
			}
		case runAttempt:
			p.runAttempt(ctx, e.epoch)
		case wait:
			p.next.Set(ctx, p.work, "next probe", e.delay, func(ctx actor.Context) { p.apply(ctx, p.state.attemptDue(e.epoch)) })
		case reportHealth:
			ctx.Request(ctx.Parent(), pod.Health{ID: p.state.target.ID, Kind: p.state.kind, Healthy: e.healthy})
		case recordEvent:
			ctx.Send(ctx.Parent(), pod.Note{
				Type: e.kind, Reason: e.reason, Message: e.message,
				Container: p.state.target.Container.Name, Pod: p.state.target.Pod, At: p.work.Now(),
			})
		}
	}
}

func (p *probe) runAttempt(ctx actor.Context, epoch uint64) {
	port, target, spec := p.config.Port, p.state.target, p.state.spec
	run := func(c context.Context) pod.Answer { return port.Probe(c, target, spec) }
	deadline := step.ReportAfter(time.Duration(spec.TimeoutSeconds)*time.Second + time.Minute) // the port enforces the timeout
	p.cancel = step.Do(ctx, p.work, "run probe", deadline, run, func(ctx actor.Context, answer pod.Answer) {
		p.apply(ctx, p.state.handleResult(answered{epoch, answer}, p.work.Now()))
	})
}
