package lab

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// Suspend stops all of the host's processes, as pausing a virtual machine does, until resume is
// called or the test ends. Clocks keep running.
func (h *Host) Suspend() (resume func()) {
	var stopped []int
	h.forEachProcess(func(pid int) {
		_ = unix.Kill(pid, unix.SIGSTOP) // it may have exited
		stopped = append(stopped, pid)
	})
	resume = sync.OnceFunc(func() {
		for _, pid := range stopped {
			_ = unix.Kill(pid, unix.SIGCONT)
		}
	})
	h.t.Cleanup(resume)
	return resume
}

// forEachProcess calls f once for each of the host's processes, including those that start meanwhile.
func (h *Host) forEachProcess(f func(pid int)) {
	seen := map[int]bool{}
	for foundNew := true; foundNew; {
		foundNew = false
		for _, p := range h.processes() {
			if !seen[p.pid] {
				seen[p.pid] = true
				foundNew = true
				f(p.pid)
			}
		}
	}
}

// Starve makes the host's processes outside pods compete with a busy loop for a percentage of one
// CPU, until release is called or the test ends. They get no CPU for the rest of each second.
func (h *Host) Starve(percent int) (release func()) {
	h.t.Helper()
	const periodMicros = 1_000_000
	check := func(err error) {
		if err != nil {
			h.t.Fatalf("starve %s: %v", h.Name, err)
		}
	}
	root, own, err := cpuCgroup()
	check(err)
	group := filepath.Join(root, h.Cgroup+"-starved")
	check(os.Mkdir(group, 0o755))
	busy := exec.Command("sh", "-c", "while :; do :; done")
	check(busy.Start())
	release = sync.OnceFunc(func() {
		_ = busy.Process.Kill()
		_ = busy.Wait() // reports the signal
		Eventually(h.t, waitTimeout, "cgroup "+group+" is removed", func() error {
			for _, pid := range pids(group) {
				check(moveToCgroup(own, pid))
			}
			return unix.Rmdir(group)
		})
	})
	h.t.Cleanup(release)

	set := func(file string, values ...any) {
		check(os.WriteFile(filepath.Join(group, file), fmt.Append(nil, values...), 0))
	}
	quota := periodMicros * percent / 100
	if root == unifiedCgroups {
		set("cpu.max", quota, periodMicros)
	} else {
		set("cpu.cfs_period_us", periodMicros)
		set("cpu.cfs_quota_us", quota)
	}
	check(moveToCgroup(group, busy.Process.Pid))
	h.forEachProcess(func(pid int) {
		if slices.Contains(pids(own), pid) {
			check(moveToCgroup(group, pid))
		}
	})
	if !slices.Contains(pids(group), h.PID()) {
		h.t.Fatalf("the agent of %s is not in the cgroup %s", h.Name, group)
	}
	return release
}

const unifiedCgroups = "/sys/fs/cgroup"

// cpuCgroup returns the directories of the CPU controller's root cgroup and of this process's cgroup.
func cpuCgroup() (root, own string, err error) {
	text, err := os.ReadFile("/proc/self/cgroup")
	for line := range strings.Lines(string(text)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		controllers, path := fields[1], fields[2]
		if slices.Contains(strings.Split(controllers, ","), "cpu") {
			root = filepath.Join(unifiedCgroups, "cpu")
			return root, filepath.Join(root, path), nil
		}
		if controllers == "" {
			own = filepath.Join(unifiedCgroups, path)
		}
	}
	return unifiedCgroups, own, err
}

// moveToCgroup ignores a process that has exited.
func moveToCgroup(dir string, pid int) error {
	err := os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0)
	if errors.Is(err, unix.ESRCH) {
		return nil
	}
	return err
}
