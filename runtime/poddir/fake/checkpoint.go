package fake

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/pod"
)

type checkpoint struct {
	pod.ContainerCheckpoint
	killAt time.Time
}

// SaveCheckpoint stores a container's checkpoint, unless ctx is cancelled.
func (d *Dir) SaveCheckpoint(ctx context.Context, uid types.UID, name string, c pod.ContainerCheckpoint) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	if d.checkpoints[uid] == nil {
		d.checkpoints[uid] = map[string]checkpoint{}
	}
	d.checkpoints[uid][name] = checkpoint{c, d.now().Add(c.Stop.Left)}
	return nil
}

// Checkpoint returns a container's checkpoint with the grace period left now, or zero.
func (d *Dir) Checkpoint(_ context.Context, uid types.UID, name string) (pod.ContainerCheckpoint, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.checkpoints[uid][name]
	c.Stop.Left = max(c.killAt.Sub(d.now()), 0)
	return c.ContainerCheckpoint, nil
}
