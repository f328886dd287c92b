package volume

import (
	"context"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// UnmountExternal flushes and unmounts the external volumes of a pod that a shutdown has stopped. Its other volumes
// keep their data. Only the next agent can mount the volumes again. Like the other methods for a shutdown, it requires
// v.Storage.
func (v *Volumes) UnmountExternal(ctx context.Context, uid types.UID) error {
	locks := v.locksOf(uid)
	locks.subPaths.Lock()
	detachSubPaths(filepath.Join(v.dir, string(uid))) // a container's next start binds them again
	locks.subPaths.Unlock()
	if err := v.unpublish(uid); err != nil {
		return err
	}
	return v.Storage.External.Release(ctx, uid)
}

// AwaitUnstaged waits until the external volumes that no pod uses are unstaged. After timeout, it flushes all external
// volumes instead. In both cases it returns the pods that still use any. It also disables the mounter's reads of PVCs,
// so only the next agent can mount one.
func (v *Volumes) AwaitUnstaged(ctx context.Context, timeout time.Duration) (users []types.UID, err error) {
	return v.Storage.External.AwaitUnstaged(ctx, timeout)
}

// AwaitReported waits until the Node's status.volumesInUse is up to date, so that unstaged volumes can be detached.
func (v *Volumes) AwaitReported(ctx context.Context, timeout time.Duration) error {
	return v.Storage.External.AwaitReported(ctx, timeout)
}
