package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Spare tells whether a group may have limit as its limit of memory: a lower one
// than it has must be above what is in use, or the kernel would kill for it or
// refuse it. The words are kubelet's.
func Spare(group string, limit int64) error {
	dir, of, used := filepath.Join(mountpoint, "memory", group), "memory.limit_in_bytes", "memory.usage_in_bytes"
	if Unified() {
		dir, of, used = filepath.Join(mountpoint, group), "memory.max", "memory.current"
	}
	now, err := number(filepath.Join(dir, of))
	switch {
	case limit == 0 || errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil && !errors.Is(err, strconv.ErrSyntax): // max: none
		return err
	case err == nil && limit >= now:
		return nil
	}
	use, err := number(filepath.Join(dir, used))
	if err == nil && use >= limit {
		err = fmt.Errorf("memory limit (%d) below current usage (%d): %w", limit, use, container.ErrInUse)
	}
	return err
}

// Resize gives a group that is there other limits.
func Resize(group string, r container.Resources) error {
	if err := Spare(group, r.Memory); err != nil {
		return err
	}
	return errors.Join(apply(group, r), Weigh(group))
}
