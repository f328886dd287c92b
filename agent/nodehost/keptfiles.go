package nodehost

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// keepFiles implements [pod.KeepFiles].
func (n *Node) keepFiles(ctx context.Context, uid types.UID) error {
	containers, err := n.Runtime.Containers.StopLasting(ctx, string(uid))
	if err != nil {
		return err
	}
	for _, c := range containers {
		kept, err := n.Disks.KeepFiles(ctx, c)
		switch {
		case errors.Is(err, tree.ErrNoRoom):
			return discardFiles(c)
		case err != nil:
			return fmt.Errorf("keep the changed files of container %s: %w", c.Name, err)
		case kept:
			n.Agent.Log.Info("kept the changed files of a container", "namespace", c.Pod.Namespace, "pod", c.Pod.Name, "container", c.Name)
			n.Agent.System.Root.Send(n.Agent.System.NewLocalPID(actors.KeptFilesPath), pod.FilesKept{})
		}
	}
	return nil
}

// discardFiles deletes files that cannot be kept, so that the pod's removal succeeds when it is retried. The error reports
// the loss.
func discardFiles(c container.Lasting) error {
	err := fmt.Errorf("the changed files of container %s were deleted, because the node's disk for volumes has no space for a copy", c.Name)
	for _, dir := range c.Dirs {
		err = errors.Join(err, os.RemoveAll(dir.HostPath))
	}
	return err
}

// markLastingContainers extends keepFiles to the containers that were created before an upgrade.
func (n *Node) markLastingContainers(ctx context.Context) {
	pods, err := n.nodePods()
	lasting := map[string]*corev1.Pod{} // by UID
	for _, p := range pods {
		if dockercompat.HoldsData(p.Annotations) {
			lasting[string(p.UID)] = p
		}
	}
	if len(lasting) > 0 {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		err = n.Runtime.Containers.MarkLasting(ctx, func(c container.Container) (time.Time, bool) {
			if p := lasting[c.Pod.UID]; p != nil && dockercompat.KeepsImage(p.Annotations, c.Name) {
				return p.CreationTimestamp.Time, true
			}
			return time.Time{}, false
		})
	}
	if err != nil {
		n.Agent.Log.Warn("cannot mark the containers whose files are kept after a replacement", "error", err)
	}
}
