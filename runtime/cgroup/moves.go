package cgroup

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// The first move of a process into a group waits for a grace period of the kernel's RCU, 10
// to 20 ms of a container's start; moves that follow it closely do not. The mount option
// favordynmods ends that for good, but is not ours to set.
const (
	moveEvery = 4 * time.Millisecond
	moveFor   = 100 * time.Millisecond
)

var moves struct {
	sync.Mutex
	until time.Time // zero: nobody moves
}

// ExpectMove has that wait behind it when a runtime moves a process, shortly: meanwhile
// this process is moved to where it is.
func ExpectMove() {
	moves.Lock()
	defer moves.Unlock()
	if moves.until.IsZero() {
		go stay()
	}
	moves.until = time.Now().Add(moveFor)
}

func stay() {
	own := ownProcesses()
	for more := true; more; time.Sleep(moveEvery) {
		err := write(own, "0")
		moves.Lock()
		if more = err == nil && time.Now().Before(moves.until); !more {
			moves.until = time.Time{}
		}
		moves.Unlock()
	}
}

// ownProcesses is the file that lists this process with the others of its group.
func ownProcesses() string {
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
