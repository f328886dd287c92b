package containerworker

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// New returns the producer of container workers.
func New(c Config) actor.Producer {
	c.Backoff = cmp.Or(c.Backoff, backoffBase)
	c.BackoffFloor = cmp.Or(c.BackoffFloor, backoffFloor)
	return func() actor.Actor {
		return &worker{config: c, work: c.Kernel.New(), state: state{machine: c.Machine, backoff: c.Backoff, backoffFloor: c.BackoffFloor}}
	}
}

type worker struct {
	config    Config
	work      mailbox.Work
	timers    step.Timers[string] // by name
	state     state
	lastStage stage
	since     time.Time // when lastStage was entered
	nextRetry scheduledRetry
	hook      context.CancelFunc // cancels the latest hook

	writeAhead writeAhead // holds back effects until the checkpoint is on disk
}

// Receive implements [actor.Actor].
func (w *worker) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		ctx.Request(ctx.Parent(), pod.Hello{})
	case pod.Run:
		w.checkpointLoaded(m.Checkpoint)
		w.apply(ctx, w.state.run(m, w.work.Now()))
	case pod.Revise:
		w.apply(ctx, w.state.revise(m, w.work.Now()))
	case pod.Enter:
		todo := w.state.enter(m)
		todo = append(todo, w.state.resize(w.work.Now())...)
		w.apply(ctx, todo)
	case pod.Leave:
		w.apply(ctx, w.state.leave(m, w.work.Now()))
	case pod.Stop:
		w.apply(ctx, w.state.stop(m, w.work.Now()))
	case pod.Seen:
		w.apply(ctx, w.state.resync(m.Found))
	case pod.ImagePulling:
		w.apply(ctx, w.state.pullStarted(m, w.work.Now()))
	case pod.Health:
		w.apply(ctx, w.state.probeResult(m, w.work.Now()))
	case pod.Relieve:
		w.apply(ctx, w.state.relieve(m, w.work.Now()))
	case pod.ImageFound:
		w.apply(ctx, w.state.imageFound(m, w.work.Now()))
	case container.Event:
		w.apply(ctx, w.state.runtimeEvent(m))
	case step.Continuation:
		m.Run(ctx)
	case *actor.Stopping, *actor.Restarting:
		w.work.Cancel()
	default:
		supervise.Unknown(ctx)
	}
}

// apply executes the state machine's effects.
func (w *worker) apply(ctx actor.Context, todo []effect) {
	w.logStage(ctx)
	w.saveCheckpoint(ctx)
	for _, e := range todo {
		switch e := e.(type) {
		case reportStatus:
			view := w.state.buildReport()
			w.afterCheckpoint(ctx, func(ctx actor.Context) { ctx.Request(ctx.Parent(), view) })
		case containerEvent:
			ctx.Send(ctx.Parent(), pod.Note{
				Type: e.kind, Reason: e.reason, Message: e.message,
				Container: w.state.spec.Name, Pod: w.state.pod, At: w.work.Now(),
			})
		case podEvent:
			ctx.Send(ctx.Parent(), pod.Note{Type: e.kind, Reason: e.reason, Message: e.message, Pod: w.state.pod, At: w.work.Now()})
		case findImage:
			ctx.Request(w.config.Images(), pod.FindImage{Name: e.image, Policy: e.policy, Pod: w.state.pod})
		case hook:
			w.runHook(ctx, e)
		case launch:
			w.launch(ctx, e)
		case readLastMessage:
			w.readLastMessage(ctx, e.previous)
		case inspect:
			w.inspect(ctx, e.id)
		case updateResources:
			w.updateResources(ctx, e)
		case signal:
			w.sendSignal(ctx, e)
		case removeContainer:
			w.removeContainer(ctx, e)
		case startTimer:
			w.startTimer(ctx, e)
		}
	}
}

// logStage records and logs a change of the container's stage.
func (w *worker) logStage(ctx actor.Context) {
	if current := w.state.stage(); current != w.lastStage {
		w.lastStage, w.since = current, w.work.Now()
		w.config.Log.Debug("container", slog.String("actor", ctx.Self().Id), slog.String("stage", current.String()))
	}
}
