package teardown

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/moby/sys/mountinfo"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/internal/flush"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

const flushTimeout = 15 * time.Second

// volumeUsers returns the pods that have external volumes.
func (a *Agent) volumeUsers() []corev1.Pod {
	return external.Settings{RunDir: a.Dirs.ExternalMounts()}.RecordedPods()
}

// hasExternalVolumes reports whether a pod has an external volume, or a deleted pod's volume is still staged.
func (a *Agent) hasExternalVolumes() bool {
	dir := a.ownKubeletDir()
	if dir == "" {
		return false
	}
	staged, _ := mountinfo.GetMounts(mountinfo.PrefixFilter(filepath.Join(dir, external.PluginsDir))) // later steps report a failure
	return len(staged) > 0 || len(a.volumeUsers()) > 0
}

// stopVolumeUsers handles the pods whose external volumes no agent has unmounted. It stops them, lowest priority first,
// and flushes and unmounts the volumes while the other pods, which may serve them, still run.
func (r *removal) stopVolumeUsers(ctx context.Context) error {
	users, dir := r.volumeUsers(), r.ownKubeletDir()
	if len(users) == 0 || dir == "" {
		return nil
	}
	byPriority := map[int32][]types.UID{}
	for _, p := range users {
		priority := ptr.Deref(p.Spec.Priority, 0)
		byPriority[priority] = append(byPriority[priority], p.UID)
	}
	for _, priority := range slices.Sorted(maps.Keys(byPriority)) {
		if err := r.stopSelected(ctx, func(id string) bool { return slices.Contains(byPriority[priority], pod.UIDOf(id)) }); err != nil {
			return err
		}
		if err := flush.Mounts(ctx, dir, flushTimeout); err != nil && r.Warnings != nil {
			fmt.Fprintf(r.Warnings, "warning: external volumes may lose their latest writes: %v\n", err)
		}
	}
	for _, p := range users {
		if err := unmountUnder(filepath.Join(r.Dirs.Data, "pods", string(p.UID))); err != nil { // its subPaths
			return err
		}
	}
	return r.unmountExternalVolumes()
}

// unmountExternalVolumes unmounts the external volumes without their drivers.
func (r *removal) unmountExternalVolumes() error {
	dir := r.ownKubeletDir()
	if dir == "" {
		return nil
	}
	pluginsDir := filepath.Join(dir, external.PluginsDir)
	return errors.Join(detachLoops(pluginsDir), unmountUnder(filepath.Join(dir, external.PodsDir)), unmountUnder(pluginsDir))
}
