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

// ExpectMove is called before the runtime moves a container's process into its cgroup. It avoids the RCU wait by
// repeatedly moving the agent into the cgroup that it is already in, for the duration moveFor.
func ExpectMove() {
	moves.Lock()
	defer moves.Unlock()
	if moves.until.IsZero() {
		go keepMoving()
	}
	moves.until = time.Now().Add(moveFor)
}

// keepMoving repeats the no-op move until moves.until, or until a write fails.
func keepMoving() {
	procsFile := ownProcsFile()
	for {
		err := write(procsFile, "0") // PID 0 means the writing process
		moves.Lock()
		done := err != nil || !time.Now().Before(moves.until)
		if done {
			moves.until = time.Time{}
		}
		moves.Unlock()
		time.Sleep(moveEvery)
		if done {
			return
		}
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
		// Each line is hierarchy-ID:controller:path.
		if f := strings.SplitN(strings.TrimSpace(line), ":", 3); len(f) == 3 && f[1] == controller {
			return filepath.Join(mountpoint, controller, f[2], "cgroup.procs")
		}
	}
	return ""
}
