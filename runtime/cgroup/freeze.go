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

// Freeze returns when no process of a group runs, until it is thawed: also after an
// error it has to be. One that is not there has none.
func Freeze(ctx context.Context, group string) error {
	set := filepath.Join(mountpoint, "freezer", group, "freezer.state")
	ask, tells, frozen := "FROZEN", set, "FROZEN"
	if Unified() {
		set, tells = filepath.Join(mountpoint, group, "cgroup.freeze"), filepath.Join(mountpoint, group, "cgroup.events")
		ask, frozen = "1", "frozen 1"
	}
	for round := 1; ; round++ {
		if err := write(set, ask); err != nil {
			return fmt.Errorf("freeze cgroup %s: %w", group, err)
		}
		is, err := os.ReadFile(tells)
		if bytes.Contains(is, []byte(frozen)) || errors.Is(err, fs.ErrNotExist) && !Busy(group) {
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

// Thaw lets the processes of a group go on.
func Thaw(group string) error {
	if Unified() {
		return write(filepath.Join(mountpoint, group, "cgroup.freeze"), "0")
	}
	return write(filepath.Join(mountpoint, "freezer", group, "freezer.state"), "THAWED")
}

// ThawPods thaws all pods under parent: in version 1 what is frozen cannot be killed.
func ThawPods(parent string) error {
	groups, err := Pods(parent)
	for _, group := range groups {
		err = errors.Join(err, Thaw(group))
	}
	return err
}
