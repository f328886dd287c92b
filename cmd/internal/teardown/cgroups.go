package teardown

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/cgroup"
)

// killPodProcesses kills every process that is left in the pods' cgroups.
func (r *removal) killPodProcesses(ctx context.Context) error {
	if err := r.liftCPULimits(); err != nil {
		return err
	}
	dirs, err := cgroupDirs(r.Settings.CgroupParent)
	if err != nil {
		return err
	}
	var pids []int
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.Name() != "cgroup.procs" {
				return ignoreGone(err)
			}
			b, err := os.ReadFile(path)
			for _, f := range strings.Fields(string(b)) {
				pid, err := strconv.Atoi(f)
				if err == nil && pid > 1 && pid != os.Getpid() {
					pids = append(pids, pid)
				}
			}
			return ignoreGone(err)
		})
		if err != nil {
			return err
		}
	}
	slices.Sort(pids)
	return signalAndWait(ctx, slices.Compact(pids), alive, syscall.SIGKILL)
}

// liftCPULimits removes the pods' CPU limits. Under a limit, thousands of processes take minutes to
// exit.
func (r *removal) liftCPULimits() error {
	if err := cgroup.LiftAllCPU(r.Settings.CgroupParent); err != nil {
		return fmt.Errorf("lift the pods' CPU limits for termination: %w", err)
	}
	return nil
}

// removeCgroups removes the pods' parent cgroup and its descendants, which must have no processes.
func (r *removal) removeCgroups(context.Context) error {
	dirs, err := cgroupDirs(r.Settings.CgroupParent)
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		var all []string
		err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
			if err == nil && e.IsDir() {
				all = append(all, path)
			}
			return ignoreGone(err)
		})
		if err != nil {
			return err
		}
		for _, d := range slices.Backward(all) {
			if err := removeBusy(d); err != nil {
				return fmt.Errorf("remove cgroup: %w", err)
			}
		}
	}
	return nil
}

// cgroupDirs returns the directories of the named cgroup, one in each hierarchy.
func cgroupDirs(name string) ([]string, error) {
	if strings.Trim(filepath.Clean("/"+name), "/") == "" {
		return nil, fmt.Errorf("cgroup parent %q is the host's root cgroup", name)
	}
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("cgroup", "cgroup2"))
	if err != nil {
		return nil, err
	}
	var out []string
	for _, m := range mounts {
		dir := filepath.Join(m.Mountpoint, filepath.Clean("/"+name))
		if _, err := os.Stat(dir); err == nil && !slices.Contains(out, dir) {
			out = append(out, dir)
		}
	}
	return out, nil
}

// removeBusy removes a cgroup, and retries while its last process is still exiting.
func removeBusy(dir string) error {
	for deadline := time.Now().Add(stopWait); ; time.Sleep(pollInterval) {
		err := unix.Rmdir(dir)
		if err == nil || errors.Is(err, unix.ENOENT) {
			return nil
		}
		if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return &os.PathError{Op: "rmdir", Path: dir, Err: err}
		}
	}
}

// ignoreGone returns nil if err means that the cgroup was removed concurrently, and otherwise err.
func ignoreGone(err error) error {
	if errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ENODEV) {
		return nil
	}
	return err
}
