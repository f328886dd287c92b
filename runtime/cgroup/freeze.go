package cgroup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// Freeze freezes a cgroup and waits until all its processes have stopped. The caller must call Thaw, even
// after an error. A missing cgroup is not an error.
func Freeze(ctx context.Context, group string) error {
	controlFile := filepath.Join(mountpoint, "freezer", group, "freezer.state")
	stateFile := controlFile
	request, frozen := "FROZEN", "FROZEN" // what to write to controlFile, and to wait for in stateFile
	if Unified() {
		controlFile = filepath.Join(mountpoint, group, "cgroup.freeze")
		stateFile = filepath.Join(mountpoint, group, "cgroup.events")
		request, frozen = "1", "frozen 1"
	}
	for round := 1; ; round++ {
		if err := write(controlFile, request); err != nil {
			return fmt.Errorf("freeze cgroup %s: %w", group, err)
		}
		state, err := os.ReadFile(stateFile)
		// A missing state file counts as success only if the cgroup has no processes, which would keep running.
		if bytes.Contains(state, []byte(frozen)) || errors.Is(err, fs.ErrNotExist) && !Busy(group) {
			return nil
		}
		if err == nil && round%500 == 0 && !Unified() { // version 1 can get stuck among processes that fork
			err = Thaw(group)
		}
		if err := errors.Join(err, context.Cause(ctx)); err != nil {
			return fmt.Errorf("freeze cgroup %s: %w", group, err)
		}
		time.Sleep(time.Millisecond)
	}
}

// Thaw resumes the processes of a frozen cgroup.
func Thaw(group string) error {
	if Unified() {
		return write(filepath.Join(mountpoint, group, "cgroup.freeze"), "0")
	}
	return write(filepath.Join(mountpoint, "freezer", group, "freezer.state"), "THAWED")
}

// ThawPods thaws all pods under parent. In cgroup v1, frozen processes cannot be killed.
func ThawPods(parent string) error {
	groups, err := Pods(parent)
	for _, group := range groups {
		err = errors.Join(err, Thaw(group))
	}
	return err
}
