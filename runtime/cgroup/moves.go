package cgroup

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// Moving a process into a cgroup waits for an RCU grace period, which adds 10 to 20 ms to a container's start,
// unless another move has just happened. The mount option favordynmods removes the wait, but the host's mounts
// are not ours to change.
const (
	moveEvery = 4 * time.Millisecond
	moveFor   = 100 * time.Millisecond
)

var moves struct {
	sync.Mutex
	until time.Time // zero unless keepMoving is running
}

// ExpectMove spares the runtime's upcoming move that wait, by repeatedly moving this process into its own
// cgroup for a short time.
func ExpectMove() {
	moves.Lock()
	defer moves.Unlock()
	if moves.until.IsZero() {
		go keepMoving()
	}
	moves.until = time.Now().Add(moveFor)
}

func keepMoving() {
	own := ownProcsFile()
	for more := true; more; time.Sleep(moveEvery) {
		err := write(own, "0")
		moves.Lock()
		if more = err == nil && time.Now().Before(moves.until); !more {
			moves.until = time.Time{}
		}
		moves.Unlock()
	}
}

// ownProcsFile returns the cgroup.procs file of this process's cgroup.
func ownProcsFile() string {
	controller := "pids"
	if Unified() {
		controller = ""
	}
	all, _ := os.ReadFile("/proc/self/cgroup") // without it a start takes a little longer
	for line := range strings.Lines(string(all)) {
		if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 && f[1] == controller {
			return filepath.Join(mountpoint, controller, f[2], "cgroup.procs")
		}
	}
	return ""
}
