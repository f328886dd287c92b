package ctrd

import (
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/cgroup"
)

// signalDirectly signals the main process without runc, whose cost grows with the host's mounts. It returns
// false if the result might differ from runc's; the caller then uses containerd.
func (cached *cachedContainer) signalDirectly(sig syscall.Signal) bool {
	pid := int(cached.pid.Load())
	if pid == 0 || !cached.usesRunc {
		return false
	}
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	// Check after opening the pidfd, because the PID may have been reused.
	return cgroup.Holds(cached.cgroup, pid) && unix.PidfdSendSignal(fd, sig, nil, 0) == nil
}
