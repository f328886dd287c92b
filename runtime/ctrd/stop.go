package ctrd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/errdefs"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Signal implements [container.Runtime].
func (r *Runtime) Signal(ctx context.Context, id string, sig syscall.Signal) error {
	ctx = r.withNamespace(ctx)
	err := r.kill(ctx, id, sig)
	if err == nil {
		return nil
	}
	if errdefs.IsNotFound(err) || strings.Contains(err.Error(), "process already finished") {
		// A missing or exited task is an error only if the container does not exist.
		if _, err := r.containers.Get(ctx, id); err != nil {
			return fmt.Errorf("signal container %s: %w", id, translateError(err))
		}
		return nil
	}
	return fmt.Errorf("signal container %s: %w", id, translateError(err))
}

// kill sends a signal to a container's main process, or SIGKILL to all its processes. For SIGKILL it lifts the
// CPU limit until the exit, because throttled processes exit slowly.
func (r *Runtime) kill(ctx context.Context, id string, sig syscall.Signal) error {
	if sig != syscall.SIGKILL {
		// Prefer to bypass containerd and runc, whose cost grows with the number of the host's mounts.
		if cached := r.cache.get(id); cached != nil && cached.signalDirectly(sig) {
			return nil
		}
		_, err := r.tasks.Kill(ctx, &tasks.KillRequest{ContainerID: id, Signal: uint32(sig)})
		return fromGRPC(err)
	}
	cached, err := r.lookup(ctx, id)
	limited := err == nil && cached.cgroup != ""
	if limited {
		cached.mustStop.Store(true)
		r.cpuLimits.lift(id, cached)
		// In cgroup v1, a frozen process does not exit. A pod that is paused for a backup stays frozen until that ends.
		if err := cgroup.Thaw(cached.cgroup); err != nil {
			r.config.Log.Warn("cannot thaw a terminating container", "container", id, "error", err)
		}
	}
	_, err = r.tasks.Kill(ctx, &tasks.KillRequest{ContainerID: id, Signal: uint32(sig), All: true})
	if limited && !cgroup.Busy(cached.cgroup) { // it has already exited, so there may be no exit event to restore the limit
		cached.cpuLimitLifted.Store(true) // restore does nothing without this flag, which an exit event may have cleared
		r.cpuLimits.restore(cached)
	}
	return fromGRPC(err)
}

// Remove implements [container.Runtime].
func (r *Runtime) Remove(ctx context.Context, id string) error {
	if err := r.remove(r.withNamespace(ctx), id); err != nil {
		return fmt.Errorf("remove container %s: %w", id, err)
	}
	return nil
}

func (r *Runtime) remove(ctx context.Context, id string) error {
	cached, err := r.lookup(ctx, id)
	if errors.Is(err, container.ErrNotFound) {
		cached = &cachedContainer{} // its task, snapshot or files may remain
		// containerd cannot delete a task without a container record, so a remaining task gets a placeholder.
		err = r.createRecordForStrayTask(ctx, id)
	}
	if err != nil {
		return err
	}
	if err := r.removeTask(ctx, id, cached); err != nil {
		return err
	}
	if cached.mayHaveLeftovers.Load() {
		r.killOrphanedShim(ctx, cached)
	}
	if err := r.containers.Delete(ctx, id); err != nil && !errdefs.IsNotFound(err) {
		return translateError(err)
	}
	if err := r.removeLayer(ctx, id, cached); err != nil {
		return err
	}
	if err := errors.Join(r.removeIO(ctx, id), r.unstageIDMappedMounts(id)); err != nil {
		return err
	}
	if cached.sandbox != "" {
		if err := r.removeState(ctx, cached.sandbox, id); err != nil {
			return err
		}
		if err := r.unpinTargetNS(cached.sandbox, id); err != nil {
			return err
		}
	}
	r.cache.forget(id)
	return nil
}
