package cgroup

import "path/filepath"

// MemoryRoom is a group's limit of memory and its working set; false if it has no
// limit below most.
func MemoryRoom(group string, most int64) (limit, used int64, ok bool) {
	file := filepath.Join(mountpoint, "memory", group, "memory.limit_in_bytes")
	if Unified() {
		file = filepath.Join(mountpoint, group, "memory.max")
	}
	limit, err := number(file) // "max" is none
	if err != nil || limit >= most {
		return 0, 0, false
	}
	use, err := Usage(group)
	return limit, use.Memory, err == nil
}

// ProcessRoom is how many processes a group may have, and has; false if it has no limit.
func ProcessRoom(group string) (limit, used int64, ok bool) {
	dir := dirOf("pids", group)
	limit, err := number(filepath.Join(dir, "pids.max"))
	if err == nil {
		used, err = number(filepath.Join(dir, "pids.current"))
	}
	return limit, used, err == nil
}
