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
		k := all[id]
		if k.cgroup == "" || k.internal {
			continue
		}
		state := r.stateOf(id, k)
		if state.exit != nil {
			continue
		}
		use, err := cgroup.Usage(k.cgroup)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) {
			continue // not started, or removed just now
		}
		if err != nil {
			return nil, fmt.Errorf("usage of container %s: %w", id, err)
		}
		out = append(out, container.Usage{ContainerID: id, Pod: k.pod, Name: k.name, StartedAt: state.startedAt, Use: use, Limits: r.limitsOf(k)})
	}
	return out, nil
}

func (r *Runtime) limitsOf(k *cachedContainer) container.Limits {
	limits := cgroup.Limits(k.cgroup)
	var shm unix.Statfs_t
	if unix.Statfs(r.sandboxes.Paths(container.SandboxSpec{ID: k.sandbox}).Shm, &shm) == nil { // a pod with hostIPC has none
		limits.SharedMemory, limits.SharedMemoryFree = int64(shm.Blocks)*int64(shm.Bsize), int64(shm.Bavail)*int64(shm.Bsize)
	}
	return limits
}

// Written implements [container.Runtime].
func (r *Runtime) Written(ctx context.Context, id string) (int64, error) {
	use, err := r.snapshots.Usage(r.withNamespace(ctx), id)
	if err != nil {
		return 0, fmt.Errorf("measure the writable layer of container %s: %w", id, translateError(err))
	}
	return use.Size, nil
}
