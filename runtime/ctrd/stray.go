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

// listStrays returns the listed tasks that have no container record. seen holds the IDs of all records, read
// after the tasks.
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
	relisted, err := r.tasks.List(ctx, &tasks.ListTasksRequest{}) // excludes containers that were removed between the two lists
	if err != nil {
		return nil, translateError(err)
	}
	var all []container.Container
	for _, p := range relisted.Tasks {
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

// createRecordForStrayTask creates a placeholder record for a stray task, which containerd needs to delete it.
func (r *Runtime) createRecordForStrayTask(ctx context.Context, id string) error {
	if _, listed := r.strays.LoadAndDelete(id); !listed {
		return nil
	}
	spec, err := typeurl.MarshalAny(&specs.Spec{})
	if err != nil {
		return err
	}
	_, err = r.containers.Create(ctx, containers.Container{ID: id, Spec: spec, Runtime: containers.RuntimeInfo{Name: defaultRuntime}})
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return translateError(err)
	}
	return nil
}
