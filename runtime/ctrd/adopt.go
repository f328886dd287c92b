package ctrd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
)

// adopt takes over what is there.
func (r *Runtime) adopt(ctx context.Context) error {
	all, err := r.containers.List(ctx)
	if err != nil {
		return fmt.Errorf("list containers: %w", kind(err))
	}
	for _, c := range all {
		k := r.remember(c)
		state := r.stateOf(c.ID, k)
		k.torn.Store(state.startedAt.IsZero() && !k.internal)
		if k.log.Path == "" || state.exit != nil {
			continue
		}
		if err := r.c.Logs.Follow(ctx, k.log); err != nil {
			r.c.Log.Warn("cannot collect the output of a container", "container", c.ID, "error", err)
		}
	}
	return r.sweep(ctx)
}

// sweep removes snapshots of ours whose container was never recorded: an agent
// died between the two.
func (r *Runtime) sweep(ctx context.Context) error {
	var orphans []string
	err := r.snapshots.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		if r.known.get(cmp.Or(info.Labels[labelOwner], info.Name)) == nil {
			orphans = append(orphans, info.Name)
		}
		return nil
	}, fmt.Sprintf("labels.%q==true", labelRoot))
	if err != nil {
		return fmt.Errorf("list snapshots: %w", kind(err))
	}
	for _, key := range orphans {
		if err := r.snapshots.Remove(ctx, key); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove snapshot %s: %w", key, kind(err))
		}
	}
	return nil
}
