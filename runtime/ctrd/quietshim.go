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
// first garbage collection doubles its size for good. So no query of containers calls a shim that /proc shows to be working.

// listTasks normally returns only the running tasks of quiet shims, and the caller queries the others one by one.
// It asks containerd for all tasks after connecting to it, and while runc has a container that this agent does not know.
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
	for id := range known {
		if p := r.quietTask(id); p != nil {
			all = append(all, p)
		}
	}
	return all, nil
}

// taskUnlessQuiet is [Runtime.task] without a call to a quiet shim.
func (r *Runtime) taskUnlessQuiet(ctx context.Context, id string) (*task.Process, error) {
	if p := r.quietTask(id); p != nil {
		return p, nil
	}
	return r.task(ctx, id)
}

// quietTask returns a container's task if it is running and nothing suggests that its shim hangs, and otherwise nil.
func (r *Runtime) quietTask(id string) *task.Process {
	cached := r.cache.get(id)
	if cached == nil || r.shimWatches.isWatched(cached.sandbox) {
		return nil
	}
	main := runcstate.Read(r.config.Namespace, id)
	if main.Phase != runcstate.Running { // also under another runtime than runc
		return nil
	}
	anyContainer := func(string) bool { return true }
	if shim := main.ParentPID; hang.Suspected(shim) || !r.isShim(shim, anyContainer) {
		return nil
	}
	return &task.Process{ID: id, Pid: uint32(main.PID), Status: task.Status_RUNNING}
}
