package podworker

import (
	"context"
	"log/slog"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
)

// loadContainerCheckpoint reads the checkpoint for a worker that adopts found. Its result is a lookupResult.
type loadContainerCheckpoint struct {
	name  string
	found []container.Container
}

func (loadContainerCheckpoint) effect() {}

// withCheckpoint adds the container's checkpoint to m. An unreadable checkpoint does not prevent adoption.
func withCheckpoint(ctx context.Context, c Config, uid types.UID, m lookupResult) lookupResult {
	var err error
	if m.checkpoint, err = c.Disk.Checkpoint(ctx, uid, m.name); err != nil {
		c.Log.Warn("failed to read a container's checkpoint", slog.String("pod", string(uid)), slog.String("container", m.name), slog.Any("error", err))
	}
	return m
}
