package cgroup

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Fake files describe the same containers in cgroup v1 (first) and v2. The container /p/c has limits, where a quota of
// 5000 per 100000 is 50 millicores, and its pod /p limits processes. /q/c has the kernel's values for "unlimited".
// Refaults are counted in pages and reported in bytes. "max 3" in pids.events means three failed forks.
func TestLimitsInBothVersions(t *testing.T) {
	root := t.TempDir()
	for file, text := range map[string]string{
		"cpu/p/c/cpu.cfs_quota_us": "5000", "cpu/p/c/cpu.cfs_period_us": "100000", "cpu/p/c/cpu.stat": "nr_periods 9\nnr_throttled 7",
		"memory/p/c/memory.limit_in_bytes": "8192", "memory/p/c/memory.stat": "workingset_refault_file 1", "memory/p/c/memory.oom_control": "oom_kill_disable 0\noom_kill 2",
		"pids/p/c/pids.events": "max 3", "pids/p/pids.max": "16", "pids/p/pids.current": "15",
		"cpu/q/c/cpu.cfs_quota_us": "-1", "memory/q/c/memory.limit_in_bytes": "9223372036854771712",

		"p/c/cpu.max": "5000 100000", "p/c/cpu.stat": "nr_throttled 7",
		"p/c/memory.max": "8192", "p/c/memory.stat": "workingset_refault_file 1", "p/c/memory.events": "oom 5\noom_kill 2",
		"p/c/pids.events": "max 0", "p/pids.events": "max 3", "p/pids.max": "16", "p/pids.current": "15",
		"q/c/cpu.max": "max 100000", "q/c/memory.max": "max",
	} {
		file = filepath.Join(root, file)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for group, want := range map[string]container.Limits{
		"/p/c": {CPU: 50, ThrottledPeriods: 7, Memory: 8192, Refaulted: int64(os.Getpagesize()), OOMKills: 2, MaxProcesses: 16, Processes: 15, FailedForks: 3},
		"/q/c": {},
	} {
		for _, unified := range []bool{false, true} {
			if got := limits(root, unified, group); got != want {
				t.Errorf("%s, v2 %t: %+v, want %+v", group, unified, got, want)
			}
		}
	}
}
