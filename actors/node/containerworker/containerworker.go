// Package containerworker manages one container's lifecycle: image pull, creation, start,
// restarts with back-off, and termination.
//
//	Supervisor  its pod's worker: 5 restarts in 10m
//	Accepts     pod.Run pod.Revise pod.Enter pod.Leave pod.Stop pod.Seen pod.Health pod.ImagePulling pod.ImageFound container.Event
//	Emits       pod.Hello pod.ContainerReport pod.Note to its parent; pod.FindImage to images
//	On restart  its parent sends pod.Run with the runtime's current state and the checkpoint; an interrupted hook runs again
package containerworker

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// New returns the producer of container workers.
func New(c Config) actor.Producer {
	c.Backoff = cmp.Or(c.Backoff, backoffBase)
	return func() actor.Actor {
		return &worker{config: c, work: c.Kernel.New(), state: state{machine: c.Machine, backoff: c.Backoff}}
	}
}

type worker struct {
	config    Config
	work      mailbox.Work
	state     state
	lastStage stage
	since     time.Time // when lastStage was entered
	nextRetry scheduledRetry
	hook      context.CancelFunc // cancels the latest hook

	writeAhead writeAhead // holds back effects until the checkpoint is on disk
}

// scheduledRetry is the time of the retry timer that was set in an epoch.
type scheduledRetry struct {
	epoch uint64
	at    time.Time
}

// Results of asynchronous calls, and timers. A message with an outdated ID or epoch is ignored.
// An epoch is the value of a counter that the state increments to invalidate its earlier timers and calls.
type (
	launched struct {
		id          string
		mountFailed bool
		created     bool
		observed    container.Container // if err is nil
		err         error
	}
	inspected struct {
		id         string
		observed   container.Container
		message    string // the termination message
		lastOutput string // the last line of output of a failed container
		err        error
	}
	signaled struct {
		id  string
		err error
	}
	hooked struct { // a postStart or preStop hook has finished
		epoch uint64
		err   error
	}
	retry      struct{ epoch uint64 } // try again to get the images and start the container
	look       struct{ epoch uint64 } // inspect the container
	settled    struct{ epoch uint64 } // replace the reported failure with its back-off
	unanswered struct{ epoch uint64 } // the images actor has not replied in time
	killDue    struct{ epoch uint64 } // the grace period has expired
	insist     struct{ epoch uint64 } // resend a signal that failed
)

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
	case pod.ImageFound:
		w.apply(ctx, w.state.imageFound(m, w.work.Now()))
	case container.Event:
		w.apply(ctx, w.state.runtimeEvent(m))
	case launched:
		w.apply(ctx, w.state.launched(m, w.work.Now()))
	case inspected:
		w.apply(ctx, w.state.inspected(m, w.work.Now()))
	case lastMessageRead:
		w.apply(ctx, w.state.addLastMessage(m))
	case signaled:
		w.apply(ctx, w.state.signaled(m))
	case hooked:
		w.apply(ctx, w.state.hookFinished(m, w.work.Now()))
	case checkpointWritten:
		w.checkpointSaved(ctx)
	case checkpointOverdue:
		w.checkpointTimedOut(ctx)
	case retry:
		w.apply(ctx, w.state.retry(m.epoch))
	case look:
		w.apply(ctx, w.state.inspectDue(m.epoch))
	case settled:
		w.apply(ctx, w.state.showBackOff(m.epoch))
	case unanswered:
		w.apply(ctx, w.state.imageRequestTimedOut(m.epoch))
	case killDue:
		w.apply(ctx, w.state.killDue(m.epoch))
	case replaceOverdue:
		w.apply(ctx, w.state.replaceOverdue(m.attempt))
	case resized:
		w.apply(ctx, w.state.resized(m, w.work.Now()))
	case resizeDue:
		w.apply(ctx, w.state.resizeDue(m.epoch, w.work.Now()))
	case insist:
		w.apply(ctx, w.state.retrySignal(m.epoch, w.work.Now()))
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
	runtime, disk := w.config.Runtime, w.config.Disk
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
			hooks := w.config.Hooks
			target := w.state.target() // read now, because the state can change before the hook runs
			w.afterCheckpoint(ctx, func(ctx actor.Context) {
				w.cancelHook()
				w.hook = w.work.Go(ctx, func(c context.Context) any { return hooked{e.epoch, hooks.Hook(c, target, e.handler)} })
			})
		case launch:
			w.afterCheckpoint(ctx, func(ctx actor.Context) {
				w.cancelHook() // of the previous container, which has exited
				w.work.Go(ctx, func(c context.Context) any { return createAndStart(c, runtime, w.config.Volumes, e) })
			})
		case readLastMessage:
			policy := w.state.spec.TerminationMessagePolicy
			w.work.Go(ctx, func(c context.Context) any {
				return lastMessageRead{e.previous.ID, disk.TerminationMessage(c, e.previous, policy)}
			})
		case inspect:
			policy := w.state.spec.TerminationMessagePolicy
			w.work.Go(ctx, func(c context.Context) any {
				observed, err := runtime.Container(c, e.id)
				m := inspected{id: e.id, observed: observed, err: err}
				if err == nil && observed.State == container.Exited {
					m.message = disk.TerminationMessage(c, observed, policy)
					m.lastOutput = lastLine(c, disk, observed, m.message)
				}
				return m
			})
		case updateResources:
			w.work.Go(ctx, func(c context.Context) any {
				err := runtime.Update(c, e.id, e.resources, e.grant.String())
				return resized{e.id, e.grant, err}
			})
		case signal:
			w.sendSignal(ctx, e)
		case removeContainer:
			// The next resync retries after a failure.
			w.work.Go(ctx, func(c context.Context) any {
				if err := errors.Join(runtime.Remove(c, e.id), removeLog(c, disk, e.log)); err != nil {
					w.config.Log.Warn("failed to remove an old container", slog.String("container", e.id), slog.Any("error", err))
				}
				return nil
			})
		case startTimer:
			if m, ok := e.message.(retry); ok {
				w.nextRetry = scheduledRetry{m.epoch, w.work.Now().Add(e.delay)}
			}
			w.work.After(ctx, e.delay, e.message)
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

// cancelHook cancels the running hook, if any.
func (w *worker) cancelHook() {
	if w.hook != nil {
		w.hook()
	}
}

// createAndStart creates and starts a container. The result shows which step failed.
func createAndStart(ctx context.Context, r container.Runtime, volumes Volumes, e launch) launched {
	s := e.spec
	mountCtx, release := context.WithCancel(ctx)
	defer release()
	mounts, err := volumes.Mounts(mountCtx, e.pod, e.container, e.setting)
	if err != nil {
		return launched{id: s.ID, mountFailed: true, err: err}
	}
	s.Mounts, s.Devices = pod.SplitDevices(mounts)
	m := launched{id: s.ID}
	if m.err = r.Create(ctx, s); m.err != nil {
		return m
	}
	m.created = true
	if m.err = r.Start(ctx, s.ID); m.err != nil {
		return m
	}
	m.observed, m.err = r.Container(ctx, s.ID)
	return m
}

func removeLog(ctx context.Context, d Disk, path string) error {
	if path == "" {
		return nil
	}
	return d.RemoveLog(ctx, path)
}
