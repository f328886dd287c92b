package ctrd

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/typeurl/v2"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// LimitSandbox implements [container.Runtime].
func (r *Runtime) LimitSandbox(ctx context.Context, id string, res container.Resources) error {
	if err := r.liftCPULimitsOfExited(r.withNamespace(ctx), id); err != nil {
		return fmt.Errorf("limit sandbox %s: %w", id, err)
	}
	return r.sandboxes.Limit(ctx, id, res)
}

// liftCPULimitsOfExited lets a sandbox shrink. An exited container keeps its cgroup until it is removed, and
// cgroup v1 rejects a CPU limit below that of any child.
func (r *Runtime) liftCPULimitsOfExited(ctx context.Context, sandboxID string) error {
	for id, cached := range r.cache.inSandbox(sandboxID) {
		p, err := r.task(ctx, id)
		if err == nil && p.Status == task.Status_STOPPED {
			err = cgroup.LimitCPU(cached.cgroup, 0)
		}
		if err != nil && !errors.Is(err, container.ErrNotFound) {
			return fmt.Errorf("container %s: %w", id, err)
		}
	}
	return nil
}

// Update implements [container.Runtime].
func (r *Runtime) Update(ctx context.Context, id string, res container.Resources, grant string) error {
	if err := r.update(r.withNamespace(ctx), id, res, grant); err != nil {
		return fmt.Errorf("update container %s: %w", id, err)
	}
	return nil
}

// update resizes a running container in place. grant is its resources as the pod spec states them. It is stored
// in a label only after the limits are applied, so that a crash in between leads to a retry.
func (r *Runtime) update(ctx context.Context, id string, res container.Resources, grant string) error {
	c, err := r.containers.Get(ctx, id)
	if err != nil {
		return translateError(err)
	}
	p, err := r.task(ctx, id)
	if errors.Is(err, container.ErrNotFound) || err == nil && !running(p) {
		return container.ErrNotReady
	}
	if err != nil {
		return err
	}
	group := r.ensureCached(c).cgroup
	if err := cgroup.Spare(group, res.Memory); err != nil { // rejects a memory limit at or below the current usage
		return err
	}
	oci := cgroup.OCI(path.Dir(group), res)
	if res.CPUQuota == 0 { // remove any existing quota
		oci.CPU.Quota, oci.CPU.Period = new(int64(-1)), new(uint64(100_000))
	}
	settings, err := typeurl.MarshalAnyToProto(oci)
	if err != nil {
		return err
	}
	if _, err := r.tasks.Update(ctx, &tasks.UpdateTaskRequest{ContainerID: id, Resources: settings}); err != nil {
		return translateError(err)
	}
	c.Labels[labelGrant] = grant
	if _, err := r.containers.Update(ctx, c, "labels."+labelGrant); err != nil {
		return translateError(err)
	}
	return nil
}
