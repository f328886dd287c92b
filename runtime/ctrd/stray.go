package ctrd

import (
	"context"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/errdefs"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// listStrays finds the tasks of a list that have no record. seen are the IDs of all
// records, read after that list.
func (r *Runtime) listStrays(ctx context.Context, listed []*task.Process, seen map[string]bool) ([]container.Container, error) {
	suspect := map[string]bool{}
	for _, p := range listed {
		if !seen[p.ID] {
			suspect[p.ID] = true
		}
	}
	if len(suspect) == 0 {
		return nil, nil
	}
	now, err := r.tasks.List(ctx, &tasks.ListTasksRequest{}) // or it was removed between the two lists
	if err != nil {
		return nil, kind(err)
	}
	var all []container.Container
	for _, p := range now.Tasks {
		if !suspect[p.ID] {
			continue
		}
		c := container.Container{ID: p.ID, State: container.Exited}
		if running(p) {
			c.State, c.PID = container.Running, p.Pid
		}
		all = append(all, c)
		r.strays.Store(p.ID, true)
	}
	return all, nil
}

// recordStray makes a record for a task that has lost its own, so that containerd lets
// it be removed.
func (r *Runtime) recordStray(ctx context.Context, id string) error {
	if _, listed := r.strays.LoadAndDelete(id); !listed {
		return nil
	}
	spec, err := typeurl.MarshalAny(&specs.Spec{})
	if err != nil {
		return err
	}
	_, err = r.containers.Create(ctx, containers.Container{ID: id, Spec: spec, Runtime: containers.RuntimeInfo{Name: defaultRuntime}})
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return kind(err)
	}
	return nil
}
