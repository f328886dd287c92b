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

// cpuLimits are the pods' limits of CPU. A pod has none while one of its containers
// is killed: thousands of processes with a limit take minutes to end.
type cpuLimits struct {
	boxes     *sandbox.Store
	known     *memory
	log       *slog.Logger
	restoring sync.Mutex // who sees a container's end finds the limit
}

// lift is for a container that is about to be killed.
func (l *cpuLimits) lift(id string, k *known) {
	k.lifted.Store(true)
	if err := errors.Join(cgroup.LimitCPU(k.cgroup, 0), cgroup.LimitCPU(path.Dir(k.cgroup), 0)); err != nil {
		l.log.Warn("cannot lift the CPU limit of a terminating container", "container", id, "error", err)
	}
}

// restore gives a pod its limit again when a container has ended.
func (l *cpuLimits) restore(k *known) {
	l.restoring.Lock()
	defer l.restoring.Unlock()
	if !k.lifted.Swap(false) {
		return
	}
	for _, other := range l.known.inSandbox(k.sandbox) {
		if other.lifted.Load() {
			return // its end brings it
		}
	}
	box, _, err := l.boxes.Spec(k.sandbox)
	if err == nil {
		err = cgroup.LimitCPU(l.boxes.Paths(box).Cgroup, box.Resources.CPUQuota)
	}
	if err != nil && !errors.Is(err, container.ErrNotFound) { // not there: removed just now
		l.log.Warn("cannot restore the CPU limit of a pod; it keeps running without one", "pod", k.sandbox, "error", err)
	}
}
