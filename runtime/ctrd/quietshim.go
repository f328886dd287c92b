package ctrd

import (
	"context"
	"slices"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"

	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/runtime/internal/runcstate"
)

// containerd answers a query for a task by calling its shim, and each call leaves about 2 KiB of garbage there. A shim's
// first garbage collection doubles its size for good. So a listing calls no shim that /proc shows to be working.

// listTasks returns the tasks that need no individual query: all of them if containerd may have tasks that this agent does
// not know, and otherwise the running tasks of quiet shims.
func (r *Runtime) listTasks(ctx context.Context) (all []*task.Process, err error) {
	known := r.cache.list()
	isUnknown := func(id string) bool { return known[id] == nil }
	listedBefore := r.tasksListed.Swap(true)
	if !listedBefore || slices.ContainsFunc(runcstate.IDs(r.config.Namespace), isUnknown) {
		response, err := r.tasks.List(ctx, &tasks.ListTasksRequest{})
		if err != nil {
			r.tasksListed.Store(false)
			return nil, translateError(err)
		}
		return response.Tasks, nil
	}
	for id, cached := range known {
		if pid, quiet := r.runsQuietly(id, cached); quiet {
			all = append(all, &task.Process{ID: id, Pid: uint32(pid), Status: task.Status_RUNNING})
		}
	}
	return all, nil
}

// runsQuietly reports whether a container is running, and nothing suggests that its shim hangs.
func (r *Runtime) runsQuietly(id string, cached *cachedContainer) (pid int, quiet bool) {
	if !cached.usesRunc || r.shimWatches.isWatched(cached.sandbox) {
		return 0, false
	}
	main := runcstate.Read(r.config.Namespace, id)
	if main.Phase != runcstate.Running {
		return 0, false
	}
	shim := main.ParentPID
	anyContainer := func(string) bool { return true }
	return main.PID, !hang.Suspected(shim) && r.isShim(shim, anyContainer)
}
