package containerworker

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Results of background calls. A result with an outdated ID or epoch is ignored.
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
)

// call runs run in the background, and applies the effects that handle returns for its result.
func call[T any](ctx actor.Context, w *worker, name string, deadline step.Deadline,
	run func(context.Context) T, handle func(T, time.Time) []effect,
) context.CancelFunc {
	return step.Do(ctx, w.work, name, deadline, run, func(ctx actor.Context, result T) {
		w.apply(ctx, handle(result, w.work.Now()))
	})
}

func (w *worker) launch(ctx actor.Context, e launch) {
	run := func(c context.Context) launched { return createAndStart(c, w.config.Runtime, w.config.Volumes, e) }
	w.afterCheckpoint(ctx, func(ctx actor.Context) {
		w.cancelHook() // of the previous container, which has exited
		call(ctx, w, "start container", step.ReportAfter(2*time.Minute), run, w.state.launched)
	})
}

func (w *worker) readLastMessage(ctx actor.Context, previous container.Container) {
	policy := w.state.spec.TerminationMessagePolicy
	read := func(c context.Context) string { return w.config.Disk.TerminationMessage(c, previous, policy) }
	call(ctx, w, "read termination message", step.ReportAfter(2*time.Minute), read, func(message string, _ time.Time) []effect {
		return w.state.addLastMessage(lastMessageRead{previous.ID, message})
	})
}

func (w *worker) inspect(ctx actor.Context, id string) {
	policy := w.state.spec.TerminationMessagePolicy
	read := func(c context.Context) inspected {
		observed, err := w.config.Runtime.Container(c, id)
		m := inspected{id: id, observed: observed, err: err}
		if err == nil && observed.State == container.Exited {
			m.message = w.config.Disk.TerminationMessage(c, observed, policy)
			m.lastOutput = lastLine(c, w.config.Disk, observed, m.message)
		}
		return m
	}
	call(ctx, w, "inspect container", step.CancelAfter(time.Minute), read, w.state.inspected)
}

func (w *worker) updateResources(ctx actor.Context, e updateResources) {
	update := func(c context.Context) resized {
		err := w.config.Runtime.Update(c, e.id, e.resources, e.grant.String())
		return resized{e.id, e.grant, err}
	}
	call(ctx, w, "resize container", step.ReportAfter(2*time.Minute), update, w.state.resized)
}

func (w *worker) removeContainer(ctx actor.Context, e removeContainer) {
	step.Go(ctx, w.work, "remove container", step.ReportAfter(2*time.Minute), func(c context.Context) any {
		if err := errors.Join(w.config.Runtime.Remove(c, e.id), removeLog(c, w.config.Disk, e.log)); err != nil {
			w.config.Log.Warn("failed to remove an old container", slog.String("container", e.id), slog.Any("error", err))
		}
		return nil // the next resync retries
	})
}

func (w *worker) runHook(ctx actor.Context, e hook) {
	target := w.state.target() // read now, because the state can change before the hook runs
	limit := 2 * time.Minute
	if stop := w.state.termination; stop.phase == preStopping { // the hook may use the whole grace period
		limit += max(stop.killAt.Sub(w.work.Now()), 0)
	}
	run := func(c context.Context) hooked { return hooked{e.epoch, w.config.Hooks.Hook(c, target, e.handler)} }
	w.afterCheckpoint(ctx, func(ctx actor.Context) {
		w.cancelHook()
		w.hook = call(ctx, w, "run lifecycle hook", step.ReportAfter(limit), run, w.state.hookFinished)
	})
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
