package ctrd

import (
	"context"
	"errors"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A containerd that starts drops a shim that does not respond: it kills the containers and forgets their tasks, but
// leaves the shim's process. That process still owns the pod's socket, so every new task would wait for it, and
// watchShim has no task through which to watch it.

// checkShim keeps the new task id from waiting for a hung shim. It kills a dropped shim, and returns errShimSilent for
// one that still has tasks.
func (r *Runtime) checkShim(ctx context.Context, sandbox, id string) error {
	if r.lostAllTasks(ctx, sandbox) { // checked before locking too, so as not to wait for a sibling's slow start
		unlock := r.shimGroups.lockForDelete(sandbox, id)
		defer unlock()
		if r.killDroppedShim(ctx, sandbox) {
			r.events.emit(container.Event{Kind: container.ShimKilled, ContainerID: sandbox, At: time.Now()})
		}
	}
	if r.shimWatches.isWatched(sandbox) {
		return errShimSilent
	}
	return nil
}

// killDroppedShim reports whether a sandbox had a dropped shim. The caller must hold the lock of lockForDelete.
func (r *Runtime) killDroppedShim(ctx context.Context, sandbox string) bool {
	if !r.lostAllTasks(ctx, sandbox) || !r.killShims(ofSandbox(sandbox)) {
		return false
	}
	r.config.Log.Warn("killed a shim that containerd no longer tracks", "pod", sandbox)
	return true
}

// lostAllTasks reports whether a sandbox has no task, although one of its containers has started. Its queries begin a
// watch if the shim is silent.
func (r *Runtime) lostAllTasks(ctx context.Context, sandbox string) bool {
	if sandbox == "" {
		return false
	}
	oneHasStarted := false
	for id, cached := range r.cache.inSandbox(sandbox) {
		if _, err := r.task(ctx, id); !errors.Is(err, container.ErrNotFound) {
			return false
		}
		oneHasStarted = oneHasStarted || !r.readState(id, cached).startedAt.IsZero()
	}
	return oneHasStarted
}
