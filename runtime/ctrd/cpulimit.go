package ctrd

import (
	"errors"
	"log/slog"
	"path"
	"sync"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// cpuLimits lifts a pod's CPU limit while one of its containers is being killed. Thousands of throttled
// processes would take minutes to exit.
type cpuLimits struct {
	sandboxes *sandbox.Store
	cache     *containerCache
	log       *slog.Logger
	restoring sync.Mutex // ensures that the limit is back before any caller sees the exit
}

// lift removes the CPU limits of a container that is about to be killed, and of its pod.
func (l *cpuLimits) lift(id string, cached *cachedContainer) {
	cached.cpuLimitLifted.Store(true)
	if err := errors.Join(cgroup.LimitCPU(cached.cgroup, 0), cgroup.LimitCPU(path.Dir(cached.cgroup), 0)); err != nil {
		l.log.Warn("cannot lift the CPU limit of a terminating container", "container", id, "error", err)
	}
}

// restore restores a pod's CPU limit after a container has exited, unless another one is still being killed.
func (l *cpuLimits) restore(cached *cachedContainer) {
	l.restoring.Lock()
	defer l.restoring.Unlock()
	if !cached.cpuLimitLifted.Swap(false) {
		return
	}
	for _, other := range l.cache.inSandbox(cached.sandbox) {
		if other.cpuLimitLifted.Load() {
			return // that container's exit restores the limit
		}
	}
	sandboxSpec, _, err := l.sandboxes.Spec(cached.sandbox)
	if err == nil {
		err = cgroup.LimitCPU(l.sandboxes.Paths(sandboxSpec).Cgroup, sandboxSpec.Resources.CPUQuota)
	}
	if err != nil && !errors.Is(err, container.ErrNotFound) { // the sandbox may just have been removed
		l.log.Warn("cannot restore the CPU limit of a pod; it keeps running without one", "pod", cached.sandbox, "error", err)
	}
}
