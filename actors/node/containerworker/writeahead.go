package containerworker

import (
	"context"
	"log/slog"
	"syscall"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// checkpointTimeout limits how long a write holds effects back. On a hung disk, it is better to repeat a
// hook after a restart than to keep a dead container Ready.
const checkpointTimeout = 2 * time.Second

// writeAhead saves the checkpoint before the effects that depend on it, so that a restarted worker
// knows of every operation that was begun. At most one write is in flight.
type writeAhead struct {
	saved   checkpoint // on disk, or being written
	latest  checkpoint
	writing bool
	held    []func(actor.Context) // effects that wait for latest, in order

	overdue bool // the write in flight has exceeded checkpointTimeout, so nothing waits for it
	timeout step.Timer
}

// checkpointLoaded notes what is on disk when the worker starts.
func (w *worker) checkpointLoaded(c pod.ContainerCheckpoint) {
	if w.state.phase == idle {
		loaded := checkpoint{ContainerCheckpoint: c}
		w.writeAhead = writeAhead{saved: loaded, latest: loaded}
	}
}

// saveCheckpoint starts a write if the checkpoint has changed.
func (w *worker) saveCheckpoint(ctx actor.Context) {
	ahead := &w.writeAhead
	if c, ok := w.state.checkpoint(); ok {
		ahead.latest = c
	}
	if ahead.writing || ahead.latest == ahead.saved {
		return
	}
	ahead.saved = ahead.latest
	ahead.writing = true
	ahead.timeout.Set(ctx, w.work, "checkpoint timeout", checkpointTimeout, w.checkpointTimedOut)
	record := ahead.latest.ContainerCheckpoint
	record.Stop.Left = max(ahead.latest.killAt.Sub(w.work.Now()), 0)
	uid, name := w.state.pod.UID, w.state.spec.Name
	save := func(c context.Context) error { return w.config.Disk.SaveCheckpoint(c, uid, name, record) }
	step.Do(ctx, w.work, "save checkpoint", step.ReportAfter(2*time.Minute), save, w.checkpointSaved)
}

// checkpointSaved releases the held effects, unless the checkpoint has changed again. It does so even after an
// error, because a full disk must not keep containers down.
func (w *worker) checkpointSaved(ctx actor.Context, err error) {
	if err != nil {
		w.config.Log.Warn("failed to save a container's checkpoint", slog.String("pod", string(w.state.pod.UID)), slog.String("container", w.state.spec.Name), slog.Any("error", err))
	}
	w.writeAhead.timeout.Stop()
	w.writeAhead.writing, w.writeAhead.overdue = false, false
	w.saveCheckpoint(ctx)
	w.releaseHeld(ctx)
}

// checkpointTimedOut stops waiting for the write in flight.
func (w *worker) checkpointTimedOut(ctx actor.Context) {
	w.config.Log.Warn("saving a container's checkpoint is slow; continuing without it", slog.String("pod", string(w.state.pod.UID)), slog.String("container", w.state.spec.Name))
	w.writeAhead.overdue = true
	w.releaseHeld(ctx)
}

func (w *worker) releaseHeld(ctx actor.Context) {
	held := w.writeAhead.held
	w.writeAhead.held = nil
	for _, run := range held {
		w.afterCheckpoint(ctx, run)
	}
}

// afterCheckpoint calls run once the current checkpoint is saved, or its write is overdue.
func (w *worker) afterCheckpoint(ctx actor.Context, run func(actor.Context)) {
	if w.writeAhead.writing && !w.writeAhead.overdue {
		w.writeAhead.held = append(w.writeAhead.held, run)
		return
	}
	run(ctx)
}

// sendSignal signals the container. SIGKILL does not wait for the disk, which may be stalled.
func (w *worker) sendSignal(ctx actor.Context, e signal) {
	run := func(c context.Context) error { return w.config.Runtime.Signal(c, e.id, e.sig) }
	handle := func(err error, _ time.Time) []effect { return w.state.signaled(signaled{e.id, err}) }
	send := func(ctx actor.Context) {
		call(ctx, w, "signal container", step.CancelAfter(20*time.Second), run, handle)
	}
	if e.sig == syscall.SIGKILL {
		send(ctx)
		return
	}
	w.afterCheckpoint(ctx, send)
}
