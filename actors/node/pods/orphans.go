package pods

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// An orphan is a pod that has resources on this node, but no object: it was deleted while the
// agent was down. Its spec is unknown, so no preStop hook runs.
type orphan struct {
	container.Pod
	graceOver bool
	exited    bool // none of its containers runs any more
}

// cleanUpOrphan stops an orphan's containers gracefully, and on a later call removes its resources.
func (w *workers) cleanUpOrphan(ctx actor.Context, uid types.UID, f *pod.Found, strays []string) {
	if w.removing[uid] {
		return
	}
	if stopping := w.stopOrphan(ctx, uid, f); stopping {
		return
	}
	w.removing[uid] = true
	left := leftovers{uid: uid, sandboxes: strays}
	for _, found := range f.Containers {
		left.containers = append(left.containers, found.ID)
	}
	if f.Sandbox != nil {
		left.sandboxes = append(left.sandboxes, f.Sandbox.ID)
	}
	w.removeLeftovers(ctx, left)
}

// stopOrphan sends the running containers of an orphan their stop signals, once. It reports whether
// they still have time to exit.
func (w *workers) stopOrphan(ctx actor.Context, uid types.UID, f *pod.Found) (stopping bool) {
	var running []container.Container
	for _, c := range f.Containers {
		if c.State == container.Running {
			running = append(running, c)
		}
	}
	if o := w.orphans[uid]; o != nil { // the signals were sent earlier
		o.exited = len(running) == 0
		return !o.exited && !o.graceOver
	}
	if len(running) == 0 {
		return false
	}
	last := running[len(running)-1] // any container supplies the pod's name and grace period
	// An at-most-once pod has no grace period, but it is a predecessor too until its removal has succeeded.
	killNow := last.Grace == 0
	w.orphans[uid] = &orphan{Pod: last.Pod, graceOver: killNow}
	if killNow {
		return false
	}
	for _, c := range running {
		w.signal(ctx, c)
	}
	step.After(ctx, w.work, "end orphan's grace period", last.Grace, func(ctx actor.Context) {
		if o := w.orphans[uid]; o != nil {
			o.graceOver = true
			w.relist.Request(ctx)
		}
	})
	return true
}

// signal sends an orphan's container its stop signal. After a failure it is killed in due time.
func (w *workers) signal(ctx actor.Context, target container.Container) {
	runtime := w.config.Runtime
	signal := func(c context.Context) error { return runtime.Signal(c, target.ID, target.StopSignal) }
	step.Do(ctx, w.work, "signal orphaned container", step.CancelAfter(time.Minute), signal, func(ctx actor.Context, err error) {
		if err != nil {
			w.config.Log.Warn("failed to signal an orphaned container", slog.String("container", target.ID), slog.Any("error", err))
		}
		w.relist.Request(ctx)
	})
}

// leftovers are resources that no worker owns.
type leftovers struct {
	uid        types.UID // of the orphan; empty for the stray sandboxes of a known pod
	containers []string
	sandboxes  []string
}

// removeLeftovers removes containers, then sandboxes, then an orphan's files, and finally its volumes.
func (w *workers) removeLeftovers(ctx actor.Context, left leftovers) {
	runtime, disk, keepFiles := w.config.Runtime, w.config.Disk, w.config.KeepFiles
	w.config.Log.Info("removing orphaned pod resources", slog.String("pod", string(left.uid)),
		slog.Any("containers", left.containers), slog.Any("sandboxes", left.sandboxes))
	remove := func(c context.Context) error {
		if len(left.containers) > 0 {
			if err := keepFiles.BeforeRemoval(c, left.uid, nil, true); err != nil {
				return err
			}
		}
		var errs []error
		for _, id := range left.containers {
			errs = append(errs, runtime.Remove(c, id))
		}
		for _, id := range left.sandboxes {
			errs = append(errs, runtime.RemoveSandbox(c, id))
		}
		if left.uid != "" {
			errs = append(errs, disk.Remove(c, left.uid))
		}
		return errors.Join(errs...)
	}
	step.Do(ctx, w.work, "remove orphaned resources", step.ReportAfter(5*time.Minute).OnPod(left.uid), remove, func(ctx actor.Context, err error) {
		delete(w.removing, left.uid)
		if err != nil {
			w.config.Log.Warn("failed to remove orphaned pod resources", slog.String("pod", string(left.uid)), slog.Any("error", err))
			return // the next listing finds what remains
		}
		if left.uid != "" && w.entries[left.uid] == nil {
			delete(w.orphans, left.uid)
			w.startPostponed(ctx) // the orphan could hold a new pod's name, PVCs, host ports or host paths
			ctx.Request(w.config.Volumes(), pod.Unmount{UID: left.uid})
		}
	})
}

// unmountOrphans unmounts the volumes of unknown pods.
func (w *workers) unmountOrphans(ctx actor.Context, m pod.VolumesOf) {
	if !w.listedOnce {
		return // a reply to a previous instance; the node's pods are not known yet
	}
	for _, uid := range m.UIDs {
		if w.entries[uid] == nil && w.orphans[uid] == nil && !w.removing[uid] {
			ctx.Request(w.config.Volumes(), pod.Unmount{UID: uid})
		}
	}
}
