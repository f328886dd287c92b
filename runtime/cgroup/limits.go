package cgroup

import (
	"fmt"
	"os"
	"path"
	"path/filepath"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Limits reads the limits of a container's cgroup, whose parent is that of its pod, and how often
// they were reached. Kernels differ in what they count, so an unreadable value is 0.
func Limits(group string) container.Limits { return limits(mountpoint, Unified(), group) }

func limits(root string, unified bool, group string) (l container.Limits) {
	file := func(controller, group, name string) string {
		if unified {
			controller = ""
		}
		return filepath.Join(root, controller, group, name)
	}
	var quota, period int64
	memoryMax, memoryEvents := "memory.limit_in_bytes", "memory.oom_control"
	if unified {
		memoryMax, memoryEvents = "memory.max", "memory.events"
		raw, _ := read(file("cpu", group, "cpu.max"))
		_, _ = fmt.Sscan(string(raw), &quota, &period) // fails for "max"
	} else if quota, _ = readInt(file("cpu", group, "cpu.cfs_quota_us")); quota > 0 {
		period, _ = readInt(file("cpu", group, "cpu.cfs_period_us"))
	}
	if period > 0 {
		l.CPU = quota * 1000 / period // millicores
		l.ThrottledPeriods, _ = readKey(file("cpu", group, "cpu.stat"), "nr_throttled")
	}

	l.OOMKills, _ = readKey(file("memory", group, memoryEvents), "oom_kill")
	if bytes, _ := readInt(file("memory", group, memoryMax)); zeroIfUnlimited(uint64(bytes)) > 0 {
		pages, _ := readKey(file("memory", group, "memory.stat"), "workingset_refault_file")
		l.Memory = bytes
		l.Refaulted = pages * int64(os.Getpagesize())
	}

	pod := path.Dir(group)
	l.FailedForks, _ = readKey(file("pids", group, "pids.events"), "max") // "max" counts the forks that hit pids.max
	if unified && l.FailedForks == 0 {                                    // newer kernels count in the cgroup that has the limit
		l.FailedForks, _ = readKey(file("pids", pod, "pids.events"), "max")
	}
	if l.FailedForks > 0 {
		l.MaxProcesses, _ = readInt(file("pids", pod, "pids.max"))
		l.Processes, _ = readInt(file("pids", pod, "pids.current"))
	}
	return l
}
