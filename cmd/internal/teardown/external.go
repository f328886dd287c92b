package teardown

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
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

// externalMount matches the paths in the kubelet directory at which CSI, NFS and iSCSI volumes are staged or mounted.
var externalMount = regexp.MustCompile(`^/(plugins/kubernetes\.io/|pods/[^/]+/volumes/kubernetes\.io~)(csi|nfs|iscsi)/`)

// hasExternalVolumes reports whether a volume that a pod may serve is mounted or staged. That excludes hostPath and
// local volumes.
func (a *Agent) hasExternalVolumes() bool {
	dir := a.ownKubeletDir()
	if dir == "" {
		return false
	}
	mounts, _ := mountinfo.GetMounts(mountinfo.PrefixFilter(dir)) // later steps report a failure
	return slices.ContainsFunc(mounts, func(m *mountinfo.Info) bool {
		return externalMount.MatchString(strings.TrimPrefix(m.Mountpoint, dir))
	})
}

// stopVolumeUsers handles the pods whose external volumes no agent has unmounted. It stops them, lowest priority first,
// and flushes and unmounts the volumes while the other pods, which may serve them, still run. After a flush has timed
// out, it leaves the unmounting to later steps, because that could block while containers are still running.
func (r *removal) stopVolumeUsers(ctx context.Context) error {
	if !r.hasExternalVolumes() {
		return nil
	}
	byPriority := map[int32][]types.UID{}
	for _, p := range r.volumeUsers() {
		priority := ptr.Deref(p.Spec.Priority, 0)
		byPriority[priority] = append(byPriority[priority], p.UID)
	}
	// A staged volume may have no recorded pod, and an earlier release's records have no priority.
	timedOut := r.flushExternalVolumes(ctx)
	for _, priority := range slices.Sorted(maps.Keys(byPriority)) {
		uids := byPriority[priority]
		if err := r.stopSelected(ctx, func(id string) bool { return slices.Contains(uids, pod.UIDOf(id)) }); err != nil {
			return err
		}
		if timedOut = r.flushExternalVolumes(ctx); timedOut {
			continue
		}
		for _, uid := range uids {
			r.warnOfLostWrites(unmountUnder(filepath.Join(r.Dirs.Data, "pods", string(uid)))) // its subPaths
			r.warnOfLostWrites(unmountUnder(filepath.Join(r.ownKubeletDir(), external.PodsDir, string(uid))))
		}
	}
	if !timedOut {
		r.warnOfLostWrites(r.unmountExternalVolumes())
	}
	return nil
}

func (r *removal) flushExternalVolumes(ctx context.Context) (timedOut bool) {
	err := flush.Mounts(ctx, r.ownKubeletDir(), flushTimeout)
	r.warnOfLostWrites(err)
	return errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil
}

func (r *removal) warnOfLostWrites(err error) {
	if err != nil && r.Warnings != nil {
		fmt.Fprintf(r.Warnings, "warning: external volumes may lose their latest writes: %v\n", err)
	}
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
