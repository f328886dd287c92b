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
	host, err := cgroup.Stats("/")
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
	bootTime := host.At.Add(-time.Duration(info.Uptime) * time.Second)
	out := []container.Stats{{Group: "/", StartedAt: bootTime, Counts: host, Links: links}}
	all := r.cache.list()
	pods := map[string]bool{}
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(id string) bool { return all[id].cgroup == "" || all[id].isSandboxInit })
	for _, id := range ids {
		cached := all[id]
		state := r.readState(id, cached)
		if state.exit != nil {
			continue
		}
		counts, err := cgroup.Stats(cached.cgroup)
		if cgroupIsGone(err) {
			continue // not started, or removed just now
		}
		if err != nil {
			return nil, err
		}
		if !pods[cached.pod.UID] {
			pods[cached.pod.UID] = true
			podStats, err := r.podStats(cached)
			if err != nil {
				return nil, err
			}
			out = append(out, podStats...)
		}
		out = append(out, container.Stats{
			Pod: cached.pod, Name: cached.name, ContainerID: id, Image: cached.image, Group: cached.cgroup, StartedAt: state.startedAt, Counts: counts,
		})
	}
	// A pod without a running container still holds the memory of its tmpfs volumes and shared memory.
	for _, id := range ids {
		cached := all[id]
		if pods[cached.pod.UID] {
			continue
		}
		podStats, err := r.podStats(cached)
		if err != nil {
			return nil, err
		}
		pods[cached.pod.UID] = len(podStats) > 0
		out = append(out, podStats...)
	}
	return out, nil
}

// podStats returns the stats of a container's pod. It reads the network counters through that container, as all share
// them.
func (r *Runtime) podStats(cached *cachedContainer) ([]container.Stats, error) {
	group := path.Dir(cached.cgroup)
	counts, err := cgroup.Stats(group)
	if cgroupIsGone(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	links, err := cgroup.Links(cached.cgroup)
	if err != nil && !cgroupIsGone(err) {
		return nil, err
	}
	return []container.Stats{{Pod: cached.pod, Group: group, Counts: counts, Links: links}}, nil
}

func cgroupIsGone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ESRCH)
}
