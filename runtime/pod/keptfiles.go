package pod

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/containerfiles"
)

// KeepFiles moves the changed files of a pod's lasting containers to disks of their own, and stops those containers. It
// is idempotent.
type KeepFiles func(ctx context.Context, uid types.UID) error

// BeforeRemoval keeps the files if [containerfiles.AreKept] says so. The pod's containers must not be removed until it
// has succeeded. A nil KeepFiles keeps nothing.
func (keep KeepFiles) BeforeRemoval(ctx context.Context, uid types.UID, last *corev1.Pod, gone bool) error {
	if keep == nil || !containerfiles.AreKept(last, gone) {
		return nil
	}
	return keep(ctx, uid)
}

// FilesKept tells the actor keptfiles that the node has a new disk with a container's files.
type FilesKept struct{}
