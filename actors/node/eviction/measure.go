package eviction

import (
	"context"
	"errors"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// podUsage is a pod's usage of one resource.
type podUsage struct {
	total      int64
	containers map[string]int64 // running containers, by name
	files      pod.Files        // on the disk
	incomplete bool             // a walk has failed, as when a file vanishes meanwhile
}

// measured is the pods' usage of one resource.
type measured struct {
	resource corev1.ResourceName
	allPods  bool // all pods were measured
	used     map[types.UID]podUsage
}

// measure returns each pod's usage of a resource. Disk usage is the pod's logs and volumes plus its containers'
// writable layers. measure runs outside the actor. A failure for one pod does not affect the others.
func (c Config) measure(ctx context.Context, resourceName corev1.ResourceName, pods []*corev1.Pod) (map[types.UID]podUsage, error) {
	if !isOnDisk(resourceName) {
		return c.readStats(ctx, resourceName)
	}
	all, err := c.Runtime.Containers(ctx)
	if err != nil {
		return nil, err
	}
	used := map[types.UID]podUsage{}
	var errs []error
	for _, p := range pods {
		files, err := c.Disk.Used(ctx, p.UID)
		errs = append(errs, err)
		used[p.UID] = podUsage{total: filesUsage(resourceName, files), containers: map[string]int64{}, files: files, incomplete: err != nil}
	}
	for _, ctr := range all {
		u, wanted := used[types.UID(ctr.Pod.UID)]
		if !wanted {
			continue
		}
		n, err := c.layerUsage(ctx, resourceName, ctr.ID)
		if err != nil && !errors.Is(err, container.ErrNotFound) {
			errs = append(errs, err)
			u.incomplete = true
		}
		u.total += n
		if ctr.State == container.Running {
			u.containers[ctr.Name] = n
		}
		used[types.UID(ctr.Pod.UID)] = u
	}
	return used, errors.Join(errs...)
}

func filesUsage(resourceName corev1.ResourceName, files pod.Files) int64 {
	if resourceName == inodes {
		return files.Inodes
	}
	return files.All
}

// layerUsage returns the bytes or inodes of a container's writable layer.
func (c Config) layerUsage(ctx context.Context, resourceName corev1.ResourceName, id string) (int64, error) {
	if resourceName == disk {
		return c.Runtime.Written(ctx, id)
	}
	if c.Layers == nil {
		return 0, nil
	}
	_, inodeCount, err := c.Layers.LayerUsage(ctx, id)
	return inodeCount, err
}

// readStats returns the pods' memory or PID usage.
func (c Config) readStats(ctx context.Context, resourceName corev1.ResourceName) (map[types.UID]podUsage, error) {
	all, err := c.Runtime.Stats(ctx)
	used := map[types.UID]podUsage{}
	for _, s := range all {
		uid, n := types.UID(s.Pod.UID), int64(s.WorkingSet)
		if resourceName == processes {
			n = int64(s.Processes)
		}
		// A pod's total has no container name, and precedes the entries of its containers.
		if u, ok := used[uid]; ok {
			u.containers[s.Name] = n
		} else if uid != "" && s.Name == "" {
			used[uid] = podUsage{total: n, containers: map[string]int64{}}
		}
	}
	return used, err
}
