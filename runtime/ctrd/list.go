package ctrd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/containers"
	"golang.org/x/sync/errgroup"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/internal/runcstate"
)

// Container implements [container.Runtime].
func (r *Runtime) Container(ctx context.Context, id string) (container.Container, error) {
	ctx = r.withNamespace(ctx)
	var p *task.Process
	var taskQuery errgroup.Group // query concurrently, because this call is part of a pod's startup time
	taskQuery.Go(func() (err error) {
		p, err = r.taskUnlessQuiet(ctx, id)
		return err
	})
	c, err := r.containers.Get(ctx, id)
	if err != nil {
		return container.Container{}, fmt.Errorf("container %s: %w", id, translateError(err))
	}
	if err = taskQuery.Wait(); errors.Is(err, container.ErrNotFound) { // it may have been started since
		p, err = r.task(ctx, id)
	}
	if err != nil && !errors.Is(err, container.ErrNotFound) {
		return container.Container{}, fmt.Errorf("container %s: %w", id, err)
	}
	status := r.containerStatus(c, p)
	if status.State == container.Exited {
		status.OwnImage = r.ownImage(ctx, c)
	}
	return status, nil
}

// Containers implements [container.Runtime]. It includes containers that other clients created in the
// namespace.
func (r *Runtime) Containers(ctx context.Context) ([]container.Container, error) {
	ctx = r.withNamespace(ctx)
	// List tasks first, so that a container created between the two lists shows as created, not as lost.
	procs, err := r.listTasks(ctx)
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	byID := map[string]*task.Process{}
	for _, p := range procs {
		byID[p.ID] = p
	}
	records, err := r.containers.List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", translateError(err))
	}
	slices.SortFunc(records, func(a, b containers.Container) int { return strings.Compare(a.ID, b.ID) })
	seen := map[string]bool{}
	var listed []containers.Container
	for _, c := range records {
		seen[c.ID] = true
		cached := r.ensureCached(c)
		if p := byID[c.ID]; p != nil {
			r.noticeSilence(c.ID, p)
		}
		if !cached.isSandboxInit {
			listed = append(listed, c)
		}
	}
	all, err := r.containerStatuses(ctx, listed, byID)
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	// A stray is a task without a container record.
	strays, err := r.listStrays(ctx, procs, seen)
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	return append(all, strays...), nil
}

// maxTaskQueries limits the concurrent queries of a listing. A hung shim holds up each of its queries for two seconds.
const maxTaskQueries = 64

// containerStatuses returns the status of each record. It queries the tasks that are missing from listedTasks.
func (r *Runtime) containerStatuses(ctx context.Context, records []containers.Container, listedTasks map[string]*task.Process) ([]container.Container, error) {
	all := make([]container.Container, len(records))
	var queries errgroup.Group
	queries.SetLimit(maxTaskQueries)
	for i, c := range records {
		if p := listedTasks[c.ID]; p != nil || r.readState(c.ID, r.ensureCached(c)).exit != nil {
			all[i] = r.containerStatus(c, p)
			continue
		}
		// It is not running quietly, or its task was started between the two lists. containerd 2 also omits
		// the tasks of a shim that does not respond.
		queries.Go(func() error {
			p, err := r.task(ctx, c.ID)
			if err != nil && !errors.Is(err, container.ErrNotFound) {
				return err
			}
			all[i] = r.containerStatus(c, p)
			return nil
		})
	}
	return all, queries.Wait()
}

// containerStatus computes a container's state from its record, its task (which may be nil) and its state directory.
func (r *Runtime) containerStatus(record containers.Container, process *task.Process) container.Container {
	status := fromRecord(record)
	cached := r.ensureCached(record)
	dir := r.stateDir(cached.sandbox, record.ID)
	if record.Labels[labelMessage] != "" {
		status.TerminationMessagePath = dir.message()
	}
	state := r.readState(record.ID, cached)
	isRunning := process != nil && running(process)
	// The start marker is a file that Start writes. Containers of other containerd clients have no sandbox and never
	// get a marker.
	lacksMarker := state.startedAt.IsZero() && cached.sandbox != ""
	if isRunning && lacksMarker && !cached.starting.Load() {
		// The response to its start was lost.
		if err := dir.markStarted(); err != nil {
			r.config.Log.Warn("cannot record the start of a container", "container", record.ID, "error", err)
		}
		state = r.readState(record.ID, cached)
	}
	status.ShimUnresponsive = r.shimWatches.isReported(cached.sandbox)
	status.StartedAt = state.startedAt
	isStopped := process != nil && process.Status == task.Status_STOPPED
	foreignOrStarted := cached.sandbox == "" || !state.startedAt.IsZero()
	if isStopped && state.exit == nil && foreignOrStarted {
		state.exit = r.recordExit(record.ID, cached, process.ExitStatus, process.ExitedAt.AsTime())
	}
	begun := !state.startedAt.IsZero() && !cached.starting.Load()
	// containerd reports UNKNOWN if the shim does not respond. watchShim then records an exit.
	unresponsive := process != nil && process.Status == task.Status_UNKNOWN
	presumedRunning := unresponsive && begun && r.mainProcess(record.ID, cached).Phase != runcstate.Unstarted
	switch {
	case state.exit != nil:
		status.State = container.Exited
		status.ExitKnown = true
		status.ExitCode = state.exit.Code
		status.OOMKilled = state.exit.OOM
		status.FinishedAt = state.exit.At
	case isRunning, presumedRunning:
		status.State, status.PID = container.Running, process.Pid
	case process == nil && begun:
		status.State = container.Exited // the host rebooted, or the task was deleted externally
	}
	return status
}
