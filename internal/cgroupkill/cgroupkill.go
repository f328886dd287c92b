// Package cgroupkill kills the processes of a cgroup without help from the container runtime.
package cgroupkill

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const cgroupRoot = "/sys/fs/cgroup"

// All kills all processes in and below a cgroup, in every hierarchy. A missing cgroup is not an error.
func All(group string) error {
	roots := []string{cgroupRoot} // cgroup v2
	if _, err := os.Stat(filepath.Join(cgroupRoot, "cgroup.controllers")); err != nil {
		if roots, err = filepath.Glob(filepath.Join(cgroupRoot, "*")); err != nil {
			return err
		}
	}
	var failed error
	for _, root := range roots {
		// A cgroup that is removed during the walk has no process.
		_ = filepath.WalkDir(filepath.Join(root, group), func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.Name() != "cgroup.procs" {
				return nil
			}
			b, _ := os.ReadFile(path)
			for _, f := range strings.Fields(string(b)) {
				pid, err := strconv.Atoi(f)
				if err != nil || pid <= 1 {
					continue
				}
				if err := unix.Kill(pid, unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
					failed = errors.Join(failed, fmt.Errorf("kill process %d: %w", pid, err))
				}
			}
			return nil
		})
	}
	return failed
}
