package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Spare returns container.ErrInUse if limit would lower a cgroup's memory limit to or below its usage. The
// kernel would refuse that or OOM-kill. The message matches kubelet's.
func Spare(group string, limit int64) error {
	dir := dirOf("memory", group)
	limitFile, usageFile := "memory.limit_in_bytes", "memory.usage_in_bytes"
	if Unified() {
		limitFile, usageFile = "memory.max", "memory.current"
	}
	current, err := readInt(filepath.Join(dir, limitFile))
	switch {
	case limit == 0 || errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil && !errors.Is(err, strconv.ErrSyntax): // ErrSyntax is for "max", which means no limit
		return err
	case err == nil && limit >= current:
		return nil
	}
	use, err := readInt(filepath.Join(dir, usageFile))
	if err == nil && use >= limit {
		err = fmt.Errorf("memory limit (%d) below current usage (%d): %w", limit, use, container.ErrInUse)
	}
	return err
}

// Resize changes the limits of a pod's existing cgroup, unless the new memory limit is too low for its usage. It also
// updates the CPU weight of the pod's QoS class, which is the sum of its pods' weights except for BestEffort.
func Resize(group string, r container.Resources) error {
	if err := Spare(group, r.Memory); err != nil {
		return err
	}
	return errors.Join(createOrUpdate(group, r), Weigh(group))
}
