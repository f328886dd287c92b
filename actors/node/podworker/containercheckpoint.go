package podworker

import (
	"context"
	"log/slog"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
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

// withoutBackoff returns a checkpoint with which the newest container in found restarts immediately. Without any, its
// worker would estimate the back-off from the restart count.
func withoutBackoff(saved pod.ContainerCheckpoint, found []container.Container) pod.ContainerCheckpoint {
	for _, c := range found {
		if c.Attempt > saved.Attempt {
			saved = pod.ContainerCheckpoint{Attempt: c.Attempt}
		}
	}
	saved.Streak = 0
	return saved
}
