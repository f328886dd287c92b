package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

const (
	// initGroup receives the processes of a container's root cgroup.
	initGroup = "init"
	// vacateAttempts allows for processes that fork or enter the container meanwhile.
	vacateAttempts = 100
)

// VacateRoot prepares cgroup v2 for pods if the host is itself a container. The root of its cgroup
// namespace is then an ordinary cgroup, which cannot have both processes and controllers for its
// children. VacateRoot moves the processes into a child, unless an init system has done that.
func VacateRoot() error {
	if _, err := os.Stat(filepath.Join(mountpoint, "cgroup.type")); err != nil {
		return nil // cgroup v1, or the real root
	}
	if err := vacate(mountpoint); err != nil {
		return fmt.Errorf("move the processes of the root cgroup into /%s: %w", initGroup, err)
	}
	return nil
}

func vacate(dir string) error {
	if pids, err := fields(dir, "cgroup.procs"); err != nil || len(pids) == 0 {
		return err
	}
	controllers, err := fields(dir, "cgroup.controllers")
	if err != nil || len(controllers) == 0 {
		return err
	}
	child := filepath.Join(dir, initGroup)
	if err := os.Mkdir(child, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	for range vacateAttempts {
		if err := moveProcesses(dir, child); err != nil {
			return err
		}
		// Enabling controllers fails with EBUSY while dir has a process. It also keeps later processes out:
		// runtimes then put those of "exec" in the cgroup of process 1.
		err = write(filepath.Join(dir, "cgroup.subtree_control"), "+"+strings.Join(controllers, " +"))
		if !errors.Is(err, syscall.EBUSY) {
			break
		}
	}
	return err
}

func moveProcesses(from, to string) error {
	pids, err := fields(from, "cgroup.procs")
	if err != nil {
		return err
	}
	for _, pid := range pids {
		if err := write(filepath.Join(to, "cgroup.procs"), pid); err != nil && !errors.Is(err, syscall.ESRCH) {
			return err
		}
	}
	return nil
}

// fields returns the words in a file of a cgroup.
func fields(dir, file string) ([]string, error) {
	text, err := read(filepath.Join(dir, file))
	return strings.Fields(string(text)), err
}
