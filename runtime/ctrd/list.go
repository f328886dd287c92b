package ctrd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/containers"
	"golang.org/x/sync/errgroup"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Container implements [container.Runtime].
func (r *Runtime) Container(ctx context.Context, id string) (container.Container, error) {
	ctx = r.withNamespace(ctx)
	var p *task.Process
	var asked errgroup.Group // query concurrently, because this call is part of a pod's startup time
	asked.Go(func() (err error) {
		p, err = r.task(ctx, id)
		return err
	})
	c, err := r.containers.Get(ctx, id)
	if err != nil {
		return container.Container{}, fmt.Errorf("container %s: %w", id, translateError(err))
	}
	if err = asked.Wait(); errors.Is(err, container.ErrNotFound) { // it may have been started since
		p, err = r.task(ctx, id)
	}
	if err != nil && !errors.Is(err, container.ErrNotFound) {
		return container.Container{}, fmt.Errorf("container %s: %w", id, err)
	}
	return r.view(c, p), nil
}

// Containers implements [container.Runtime]. It includes containers that other clients created in the
// namespace.
func (r *Runtime) Containers(ctx context.Context) ([]container.Container, error) {
	ctx = r.withNamespace(ctx)
	// Tasks first: one that is made in between shows as created, not as lost.
	procs, err := r.tasks.List(ctx, &tasks.ListTasksRequest{})
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", translateError(err))
	}
	byID := map[string]*task.Process{}
	for _, p := range procs.Tasks {
		byID[p.ID] = p
	}
	records, err := r.containers.List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", translateError(err))
	}
	slices.SortFunc(records, func(a, b containers.Container) int { return strings.Compare(a.ID, b.ID) })
	all := make([]container.Container, 0, len(records))
	seen := map[string]bool{}
	for _, c := range records {
		seen[c.ID] = true
		p, k := byID[c.ID], r.remember(c)
		if k.internal {
			continue
		}
		if p == nil && !r.stateOf(c.ID, k).startedAt.IsZero() {
			// Started between the two lists, or gone: ask for it alone.
			if p, err = r.task(ctx, c.ID); err != nil && !errors.Is(err, container.ErrNotFound) {
				return nil, fmt.Errorf("list containers: %w", err)
			}
		}
		all = append(all, r.view(c, p))
	}
	strays, err := r.listStrays(ctx, procs.Tasks, seen)
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	return append(all, strays...), nil
}

// view computes a container's state from its record, its task (which may be nil) and its state directory.
func (r *Runtime) view(c containers.Container, p *task.Process) container.Container {
	v, k := fromRecord(c), r.remember(c)
	dir := r.stateDir(k.sandbox, c.ID)
	if c.Labels[labelMessage] != "" {
		v.TerminationMessagePath = dir.message()
	}
	state := r.stateOf(c.ID, k)
	isRunning := p != nil && running(p)
	lacksMarker := state.startedAt.IsZero() && k.sandbox != ""
	if isRunning && lacksMarker && !k.starting.Load() {
		// The response to its start was lost.
		if err := dir.markStarted(); err != nil {
			r.c.Log.Warn("cannot record the start of a container", "container", c.ID, "error", err)
		}
		state = r.stateOf(c.ID, k)
	}
	v.StartedAt = state.startedAt
	isStopped := p != nil && p.Status == task.Status_STOPPED
	foreignOrStarted := k.sandbox == "" || !state.startedAt.IsZero()
	if isStopped && state.exit == nil && foreignOrStarted {
		state.exit = r.recordExit(c.ID, k, p.ExitStatus, p.ExitedAt.AsTime())
	}
	begun := !state.startedAt.IsZero() && !k.starting.Load()
	unresponsive := p != nil && p.Status == task.Status_UNKNOWN
	switch {
	case state.exit != nil:
		v.State, v.ExitKnown = container.Exited, true
		v.ExitCode, v.OOMKilled, v.FinishedAt = state.exit.Code, state.exit.OOM, state.exit.At
	// containerd reports UNKNOWN if the shim does not respond within two seconds. Assume that the container runs.
	case isRunning, unresponsive && begun:
		v.State, v.PID = container.Running, p.Pid
	case p == nil && begun:
		v.State = container.Exited // the host rebooted, or the task was deleted externally
	}
	return v
}
