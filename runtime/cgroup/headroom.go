package cgroup

import "path/filepath"

// MemoryRoom returns a cgroup's memory limit and working set. ok is false unless it has a limit below ceiling.
func MemoryRoom(group string, ceiling int64) (limit, used int64, ok bool) {
	file := filepath.Join(mountpoint, "memory", group, "memory.limit_in_bytes")
	if Unified() {
		file = filepath.Join(mountpoint, group, "memory.max")
	}
	limit, err := readInt(file) // fails for "max", which means no limit
	if err != nil || limit >= ceiling {
		return 0, 0, false
	}
	use, err := Usage(group)
	return limit, use.Memory, err == nil
}

// ProcessRoom returns a cgroup's PID limit and usage. ok is false if it has no limit.
func ProcessRoom(group string) (limit, used int64, ok bool) {
	dir := dirOf("pids", group)
	limit, err := readInt(filepath.Join(dir, "pids.max"))
	if err == nil {
		used, err = readInt(filepath.Join(dir, "pids.current"))
	}
	return limit, used, err == nil
}
