package ctrd

import (
	"cmp"
	"context"
	"fmt"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A container's writable layer is a snapshot that is named after it. With [container.Spec.KeepFiles], later attempts
// refer to the same snapshot, and the last of them removes it.

// layerOf returns the key of a container's snapshot.
func (r *Runtime) layerOf(id string) string {
	if cached := r.cache.get(id); cached != nil {
		return cmp.Or(cached.layer, id)
	}
	return id
}

// claimLayer returns the snapshot key for a new container. It takes over the predecessor's snapshot if the files are kept.
func (r *Runtime) claimLayer(ctx context.Context, p *plan) (string, error) {
	switch {
	case p.previous != nil && p.previous.ID == p.ID: // a repeated Create
		return p.previous.SnapshotKey, nil
	case p.previous == nil || !p.KeepFiles:
		return p.ID, nil
	}
	if err := r.unmountLayer(ctx, *p.previous); err != nil {
		return "", err
	}
	// Without its labels, the snapshot lasts exactly as long as a record refers to it. So an earlier version of
	// Troupe, which looks for the container that the snapshot is named after, neither removes nor leaks it.
	key := p.previous.SnapshotKey
	_, err := r.snapshots.Update(ctx, snapshots.Info{Name: key}, "labels")
	if errdefs.IsNotFound(err) {
		return p.ID, nil
	}
	return key, translateError(err)
}

// unmountLayer deletes the task of a container that has exited, because overlayfs must not mount a layer twice.
func (r *Runtime) unmountLayer(ctx context.Context, record containers.Container) error {
	status, err := r.Container(ctx, record.ID) // also saves the exit code, which is deleted with the task
	if err != nil {
		return err
	}
	if status.State == container.Running {
		return fmt.Errorf("container %s is still running: %w", record.ID, container.ErrBusy)
	}
	return r.removeTask(ctx, record.ID, r.ensureCached(record))
}

// removeLayer removes the snapshot of a container whose record is deleted, unless another attempt refers to it.
func (r *Runtime) removeLayer(ctx context.Context, id string, cached *cachedContainer) error {
	cached.recordDeleted.Store(true)
	key := cmp.Or(cached.layer, id)
	for otherID, other := range r.cache.list() {
		if otherID != id && other.layer == key && !other.recordDeleted.Load() {
			return nil
		}
	}
	if err := r.snapshots.Remove(ctx, key); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("remove the root file system: %w", translateError(err))
	}
	return nil
}

// hasPassedOnLayer reports whether a later attempt uses a container's snapshot.
func (r *Runtime) hasPassedOnLayer(id string) bool {
	cached := r.cache.get(id)
	if cached == nil {
		return false
	}
	for _, other := range r.cache.inSandbox(cached.sandbox) {
		if other.layer == cached.layer && other.attempt > cached.attempt {
			return true
		}
	}
	return false
}
