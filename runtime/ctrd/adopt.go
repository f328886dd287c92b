package ctrd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"

	"github.com/troupe-sh/troupe/runtime/keeper"
)

// adopt takes over the existing containers after an agent restart.
func (r *Runtime) adopt(ctx context.Context) error {
	all, err := r.containers.List(ctx)
	if err != nil {
		return fmt.Errorf("list containers: %w", translateError(err))
	}
	for _, c := range all {
		cached := r.ensureCached(c)
		r.protectImageConfig(ctx, c)
		state := r.readState(c.ID, cached)
		// The previous agent may have exited in the middle of starting it.
		cached.mayHaveLeftovers.Store(state.startedAt.IsZero() && !cached.isSandboxInit)
		if cached.log.Path == "" || state.exit != nil || r.predatesMove(cached.log) {
			continue
		}
		if err := r.config.Logs.Follow(ctx, cached.log); err != nil {
			r.config.Log.Warn("cannot collect the output of a container", "container", c.ID, "error", err)
		}
	}
	if r.cache.get(testContainerID) != nil { // the previous agent exited during a test
		r.removeTestContainer(ctx)
	}
	return r.removeOrphanedSnapshots(ctx)
}

// predatesMove reports whether a container has stopped before the data directory was moved. Following its log would
// re-create the old directory.
func (r *Runtime) predatesMove(log keeper.Log) bool {
	if strings.HasPrefix(log.Path, r.config.DataDir+"/") {
		return false
	}
	_, err := os.Stat(r.ioDir(log.ContainerID))
	return errors.Is(err, fs.ErrNotExist)
}

// removeOrphanedSnapshots removes our snapshots that have no container record, as when an agent crashed
// between creating the two.
func (r *Runtime) removeOrphanedSnapshots(ctx context.Context) error {
	var orphans []string
	err := r.snapshots.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		// A rootfs snapshot is named after its container. An image volume's snapshot has the ID in labelOwner.
		if r.cache.get(cmp.Or(info.Labels[labelOwner], info.Name)) == nil {
			orphans = append(orphans, info.Name)
		}
		return nil
	}, fmt.Sprintf("labels.%q==true", labelManagedSnapshot))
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
