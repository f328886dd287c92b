package ctrd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Usage implements [container.Runtime]. It reads the cgroups and does not call containerd.
func (r *Runtime) Usage(context.Context) ([]container.Usage, error) {
	all := r.cache.list()
	var out []container.Usage
	for _, id := range slices.Sorted(maps.Keys(all)) {
		cached := all[id]
		if cached.cgroup == "" || cached.isSandboxInit {
			continue
		}
		state := r.readState(id, cached)
		if state.exit != nil {
			continue
		}
		use, err := cgroup.Usage(cached.cgroup)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) {
			continue // not started, or removed just now
		}
		if err != nil {
			return nil, fmt.Errorf("usage of container %s: %w", id, err)
		}
		out = append(out, container.Usage{ContainerID: id, Pod: cached.pod, Name: cached.name, StartedAt: state.startedAt, Use: use, Limits: r.limitsOf(cached)})
	}
	return out, nil
}

func (r *Runtime) limitsOf(cached *cachedContainer) container.Limits {
	limits := cgroup.Limits(cached.cgroup)
	var shm unix.Statfs_t
	if unix.Statfs(r.sandboxes.Paths(container.SandboxSpec{ID: cached.sandbox}).Shm, &shm) == nil { // a pod with hostIPC has none
		limits.SharedMemory = int64(shm.Blocks) * int64(shm.Bsize)
		limits.SharedMemoryFree = int64(shm.Bavail) * int64(shm.Bsize)
	}
	return limits
}

// Written implements [container.Runtime].
func (r *Runtime) Written(ctx context.Context, id string) (int64, error) {
	bytes, _, err := r.LayerUsage(ctx, id)
	return bytes, err
}
