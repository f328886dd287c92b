package ctrd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"

	"github.com/troupe-sh/troupe/runtime/container"
)

// If containerd crashes during a start, it neither resumes nor cleans up afterwards. It can leave a shim
// without a task, a bundle without a shim, or a shim that it does not track. Each would block the task's
// creation forever.

var (
	// bundleLeft matches containerd's error for a leftover bundle directory.
	bundleLeft = regexp.MustCompile(`mkdir (/\S+): file exists`)
	// runcLeft matches runc's error for a leftover container, which containerd has removed by the time that it
	// returns the error.
	runcLeft = regexp.MustCompile(`container with (?:given ID already|id) exists`)
)

// clearLeftovers removes the remains of an interrupted start if cause, the error from creating the task,
// indicates any. That includes a task that exited before it was started.
func (r *Runtime) clearLeftovers(ctx context.Context, id string, cached *cachedContainer, cause error) (cleared bool, err error) {
	if errdefs.IsAlreadyExists(cause) {
		p, err := r.task(ctx, id)
		lookupFailed := err != nil && !errors.Is(err, container.ErrNotFound)
		taskAlive := err == nil && p.Status != task.Status_STOPPED
		if lookupFailed || taskAlive {
			return false, err
		}
		r.config.Log.Info("cleaning up after an interrupted container start", "container", id, "left", "a shim without a task")
		return true, r.deleteTask(ctx, id)
	}
	if left := bundleLeft.FindStringSubmatch(cause.Error()); left != nil && strings.HasSuffix(left[1], "/"+r.config.Namespace+"/"+id) {
		bundleDir := left[1]
		r.config.Log.Info("cleaning up after an interrupted container start", "container", id, "left", bundleDir)
		r.killOrphanedShim(ctx, cached)
		if err := mount.UnmountRecursive(filepath.Join(bundleDir, "rootfs"), 0); err != nil {
			return false, fmt.Errorf("clean up after an interrupted start: %w", err)
		}
		return true, os.RemoveAll(bundleDir)
	}
	return runcLeft.MatchString(cause.Error()), nil
}

// deleteTask deletes a task that is not running, and its shim unless that has other tasks. It also works if
// only the shim exists.
func (r *Runtime) deleteTask(ctx context.Context, id string) error {
	if _, err := r.tasks.Delete(ctx, &tasks.DeleteTaskRequest{ContainerID: id}); err != nil && !errdefs.IsNotFound(fromGRPC(err)) {
		return translateError(err)
	}
	return nil
}

// killOrphanedShim kills the shim of a container's group if no member has a task. containerd may have lost track of that
// shim, which may be waiting for a containerd that has exited.
func (r *Runtime) killOrphanedShim(ctx context.Context, cached *cachedContainer) {
	for id, other := range r.cache.inSandbox(cached.sandbox) {
		if other.shimGroup != cached.shimGroup {
			continue
		}
		if _, err := r.task(ctx, id); !errors.Is(err, container.ErrNotFound) {
			return
		}
	}
	if r.killShims(func(id string) bool { return id == cached.shimGroup }) {
		r.config.Log.Info("stopped an orphaned shim", "group", cached.shimGroup)
	}
}
