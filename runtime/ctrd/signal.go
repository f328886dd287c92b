package ctrd

import (
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/cgroup"
)

// signalDirectly sends what runc would, without the cost of running it, which grows with the
// machine's mounts. It is false where that is not sure to be the same: then containerd is asked.
func (k *known) signalDirectly(sig syscall.Signal) bool {
	pid := int(k.pid.Load())
	if pid == 0 || !k.plain {
		return false
	}
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	// Looked at after the descriptor holds it: the number may be another's by now.
	return cgroup.Holds(k.cgroup, pid) && unix.PidfdSendSignal(fd, sig, nil, 0) == nil
}
