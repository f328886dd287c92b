package ctrd

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// ofSandbox matches the IDs of a sandbox's containers. A shim keeps the ID of the container that started it, which may
// have been removed since.
func ofSandbox(sandbox string) func(id string) bool {
	return func(id string) bool { return id == initID(sandbox) || strings.HasPrefix(id, sandbox+".") }
}

// findShims returns the PIDs of the shims that were started for a matching container.
func (r *Runtime) findShims(matches func(id string) bool) (pids []int) {
	entries, _ := os.ReadDir("/proc") // without it, no shim is found
	for _, e := range entries {
		if pid, err := strconv.Atoi(e.Name()); err == nil && r.isShim(pid, matches) {
			pids = append(pids, pid)
		}
	}
	return pids
}

// killShims kills the shims that were started for a matching container, and reports whether there were any.
func (r *Runtime) killShims(matches func(id string) bool) (killed bool) {
	for _, pid := range r.findShims(matches) {
		fd, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			continue
		}
		if r.isShim(pid, matches) { // check again after opening the pidfd, to rule out PID reuse
			if unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0) == nil {
				killed = true
				// Wait for the exit, or the next shim would find the socket in use.
				_, _ = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(time.Second/time.Millisecond))
			}
		}
		unix.Close(fd)
	}
	return killed
}

// isShim reports whether pid is a shim that our containerd started for a matching container.
func (r *Runtime) isShim(pid int, matches func(id string) bool) bool {
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil || !bytes.Contains(raw, []byte("containerd-shim")) {
		return false
	}
	args := strings.Split(string(raw), "\x00")
	value := func(flag string) string {
		if i := slices.Index(args, flag); i >= 0 && i+1 < len(args) {
			return args[i+1]
		}
		return ""
	}
	return value("-namespace") == r.config.Namespace && value("-address") == r.config.Address && matches(value("-id"))
}
