package hang

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Suspected reports whether /proc gives a reason to check a process: it is missing or frozen, one of its threads is stopped
// or blocked in the kernel, or one of its pipes is full. The process does not notice this call.
func Suspected(pid int) bool {
	threads := entries(pid, "task")
	if len(threads) == 0 || isFrozen(pid) || slices.ContainsFunc(threads, isStoppedOrBlocked) {
		return true
	}
	return slices.ContainsFunc(entries(pid, "fd"), isFullPipe)
}

// entries returns the paths in a directory of a process, or none if the process is missing.
func entries(pid int, dir string) (paths []string) {
	dir = fmt.Sprintf("/proc/%d/%s/", pid, dir)
	found, _ := os.ReadDir(dir)
	for _, entry := range found {
		paths = append(paths, dir+entry.Name())
	}
	return paths
}

// unifiedMounts are where a host with only cgroup v2, and one with both versions, mounts its hierarchy.
var unifiedMounts = []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified"}

// isFrozen detects the freezer of cgroup v2, under which a thread appears to sleep. Under that of v1, it appears blocked.
func isFrozen(pid int) bool {
	groups, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // empty if the process has exited
	_, rest, _ := strings.Cut("\n"+string(groups), "\n0::")
	group, _, _ := strings.Cut(rest, "\n")
	return slices.ContainsFunc(unifiedMounts, func(mount string) bool {
		events, _ := os.ReadFile(mount + group + "/cgroup.events") // missing under the other mount
		return bytes.Contains(events, []byte("frozen 1"))
	})
}

func isStoppedOrBlocked(thread string) bool {
	stat, _ := os.ReadFile(thread + "/stat") // empty if the thread has exited
	afterName := bytes.TrimSpace(stat[bytes.LastIndexByte(stat, ')')+1:])
	return len(afterName) > 0 && strings.ContainsRune("DTt", rune(afterName[0]))
}

// isFullPipe reports whether a file descriptor in /proc is a pipe that takes no further write.
func isFullPipe(descriptor string) bool {
	if target, _ := os.Readlink(descriptor); !strings.HasPrefix(target, "pipe:") {
		return false
	}
	// A pipe can be full below its capacity, so only a writer can tell. While it is open, the readers see no end of file.
	writer, err := unix.Open(descriptor, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	defer unix.Close(writer)
	writable, err := unix.Poll([]unix.PollFd{{Fd: int32(writer), Events: unix.POLLOUT}}, 0)
	return err == nil && writable == 0
}
