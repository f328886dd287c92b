package ctrd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
)

// adopt takes over the existing containers after an agent restart.
func (r *Runtime) adopt(ctx context.Context) error {
	all, err := r.containers.List(ctx)
	if err != nil {
		return fmt.Errorf("list containers: %w", translateError(err))
	}
	for _, c := range all {
		k := r.remember(c)
		state := r.stateOf(c.ID, k)
		k.maybePartial.Store(state.startedAt.IsZero() && !k.internal)
		if k.log.Path == "" || state.exit != nil {
			continue
		}
		if err := r.c.Logs.Follow(ctx, k.log); err != nil {
			r.c.Log.Warn("cannot collect the output of a container", "container", c.ID, "error", err)
		}
	}
	return r.removeOrphanedSnapshots(ctx)
}

// removeOrphanedSnapshots removes our snapshots that have no container record, as when an agent crashed
// between creating the two.
func (r *Runtime) removeOrphanedSnapshots(ctx context.Context) error {
	var orphans []string
	err := r.snapshots.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		if r.cache.get(cmp.Or(info.Labels[labelOwner], info.Name)) == nil {
			orphans = append(orphans, info.Name)
		}
		return nil
	}, fmt.Sprintf("labels.%q==true", labelRoot))
	if err != nil {
		return fmt.Errorf("list snapshots: %w", translateError(err))
	}
	for _, key := range orphans {
		if err := r.snapshots.Remove(ctx, key); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove snapshot %s: %w", key, translateError(err))
		}
	}
	return nil
}
