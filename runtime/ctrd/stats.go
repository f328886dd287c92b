package ctrd

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Stats implements [container.Runtime]. It reads the cgroups and does not call containerd.
func (r *Runtime) Stats(context.Context) ([]container.Stats, error) {
	machine, err := cgroup.Stats("/")
	if err != nil {
		return nil, err
	}
	links, err := cgroup.LinksOf("self")
	if err != nil {
		return nil, err
	}
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return nil, err
	}
	out := []container.Stats{{Group: "/", StartedAt: machine.At.Add(-time.Duration(info.Uptime) * time.Second), Counts: machine, Links: links}}
	all := r.cache.list()
	pods := map[string]bool{}
	for _, id := range slices.Sorted(maps.Keys(all)) {
		k := all[id]
		if k.cgroup == "" || k.internal {
			continue
		}
		state := r.stateOf(id, k)
		if state.exit != nil {
			continue
		}
		counts, err := cgroup.Stats(k.cgroup)
		if gone(err) {
			continue // not started, or removed just now
		}
		if err != nil {
			return nil, err
		}
		if !pods[k.sandbox] {
			pods[k.sandbox] = true
			whole, err := r.podStats(k)
			if err != nil {
				return nil, err
			}
			out = append(out, whole...)
		}
		out = append(out, container.Stats{
			Pod: k.pod, Name: k.name, ContainerID: id, Image: k.image, Group: k.cgroup, StartedAt: state.startedAt, Counts: counts,
		})
	}
	return out, nil
}

// podStats returns the stats of k's pod. It reads the network counters through k, as all containers share
// them.
func (r *Runtime) podStats(k *cachedContainer) ([]container.Stats, error) {
	group := path.Dir(k.cgroup)
	counts, err := cgroup.Stats(group)
	if gone(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	links, err := cgroup.Links(k.cgroup)
	if err != nil && !gone(err) {
		return nil, err
	}
	return []container.Stats{{Pod: k.pod, Group: group, Counts: counts, Links: links}}, nil
}

func gone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ESRCH)
}
