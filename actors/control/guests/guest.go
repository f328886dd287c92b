package guests

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/cluster/informers"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/internal/queues"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// guest is the actor that runs one embedded controller.
type guest struct {
	*Guest
	config   Config
	work     mailbox.Work // the clock, timers and background calls, whose results arrive as messages
	restarts *restartState
	instance *instance // identifies the current run, so that panics of an earlier one are ignored
}

// restartState is the back-off state, which survives restarts of the actor.
type restartState struct {
	lastStart time.Time
	delay     time.Duration // the delay before the latest start
}

const (
	pauseMin = time.Second
	pauseMax = 5 * time.Minute
)

// guest returns the producer of g's actor.
func (f *family) guest(g *Guest) actor.Producer {
	p := &restartState{}
	return func() actor.Actor {
		return &guest{Guest: g, config: f.config, work: f.config.Kernel.New(), restarts: p}
	}
}

// Messages from the guest's own timers and goroutines.
type (
	begin      struct{}
	checkClock struct{}
	caChanged  struct{}
	ended      struct{ err error }
	crashed    struct {
		instance *instance
		panic    *mailbox.Panic
	}
)

// Receive implements [actor.Actor].
func (g *guest) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		if pause := g.nextStartDelay(); pause > 0 {
			g.work.After(ctx, pause, begin{})
			return
		}
		g.begin(ctx)
	case begin:
		g.begin(ctx)
	case checkClock:
		g.watchClock(ctx)
	case caChanged:
		ctx.Stop(ctx.Self()) // the family starts the guest again
	case crashed:
		if m.instance == g.instance {
			panic(m.panic)
		}
	case ended:
		panic(m.err)
	case *actor.Stopping, *actor.Restarting:
		g.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// nextStartDelay returns the delay before the controller starts. It is zero at first, doubles with each
// failure, and is reset after a long run without one.
func (g *guest) nextStartDelay() time.Duration {
	p, now := g.restarts, g.work.Now()
	switch {
	case p.lastStart.IsZero():
	case now.Sub(p.lastStart) > pauseMax+p.delay:
		p.delay = pauseMin
	default:
		p.delay = backoff.Next(p.delay, pauseMin, pauseMax)
	}
	p.lastStart = now
	return p.delay
}

func (g *guest) begin(ctx actor.Context) {
	self, root := ctx.Self(), ctx.ActorSystem().Root
	inst := &instance{pkg: g.Package}
	inst.onPanic = func(p *mailbox.Panic) { root.Send(self, crashed{inst, p}) }
	g.instance = inst
	if g.Scheduled {
		g.watchClock(ctx)
	}
	if g.FollowsCA && g.config.CA != nil {
		g.watchCA(ctx)
	}
	queue := supervise.Beside(ctx) // reports the controller's work queues with this actor's metrics
	step.Go(ctx, g.work, "run controller", step.Stream, func(c context.Context) any { return ended{g.run(c, inst, queue)} })
}

// watchClock stops the guest when the wall clock is stepped, and its family then starts it again. The CronJob
// controller needs this, because its timers stand for times of day and would fire at the wrong time.
func (g *guest) watchClock(ctx actor.Context) {
	if wallclock.Step(g.restarts.lastStart, g.work.Now()) != 0 {
		ctx.Stop(ctx.Self())
		return
	}
	g.work.AfterOrStep(ctx, time.Hour, checkClock{})
}

// watchCA sends caChanged when the signing CA or the trusted CAs change.
func (g *guest) watchCA(ctx actor.Context) {
	hub, ca := g.config.Hub, g.config.CA
	before := ca().State
	step.Go(ctx, g.work, "watch CA", step.Stream, func(c context.Context) any {
		_ = hub.Until(c, func(*journal.State) bool { // fails only when the guest stops, and the result is then dropped
			now := ca().State
			return now.Generation != before.Generation || now.Signer.ID() != before.Signer.ID()
		}, pki.StateHolder.Resource)
		return caChanged{}
	})
}

var errEnded = errors.New("the controller exited unexpectedly")

// run runs the controller and returns after it and its informers have stopped.
func (g *guest) run(ctx context.Context, inst *instance, queue queues.Meter) error {
	unregister := inst.register()
	defer unregister()
	host := Host{Hub: g.config.Hub, Informers: informers.New(g.config.Hub), Config: g.config.Client(ctx, g.Account), CA: g.config.CA, Now: g.work.Now}
	var err error
	if host.Client, err = kubernetes.NewForConfig(host.Config); err != nil {
		return fmt.Errorf("create the client of embedded controller %s: %w", g.Name, err)
	}
	var run func(context.Context)
	// The work queues that g.New creates report to queue.
	queues.Of(queue, func() { run, err = g.New(ctx, host) })
	if err != nil {
		return fmt.Errorf("create embedded controller %s: %w", g.Name, err)
	}
	host.Informers.StartWithContext(ctx)
	run(ctx)
	host.Informers.Shutdown()
	return errEnded
}
