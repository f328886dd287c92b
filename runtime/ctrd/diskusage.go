package ctrd

import (
	"context"
	"fmt"
	"path/filepath"
)

// LayerUsage returns the disk usage of a container's writable layer. A kept layer counts only for the latest attempt.
func (r *Runtime) LayerUsage(ctx context.Context, id string) (bytes, inodes int64, err error) {
	if r.hasPassedOnLayer(id) {
		return 0, 0, nil
	}
	use, err := r.snapshots.Usage(r.withNamespace(ctx), r.layerOf(id))
	if err != nil {
		return 0, 0, fmt.Errorf("measure the writable layer of container %s: %w", id, translateError(err))
	}
	return use.Size, use.Inodes, nil
}

// RootDir returns containerd's root directory, which holds the images and the writable layers.
func (r *Runtime) RootDir(ctx context.Context) (string, error) {
	snapshots, err := r.images.root(r.withNamespace(ctx))
	if err != nil {
		return "", fmt.Errorf("find containerd's image directory: %w", err)
	}
	return filepath.Dir(snapshots), nil
}
