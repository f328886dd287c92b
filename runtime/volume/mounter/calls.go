package mounter

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/sys/mountinfo"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/kubelet/volumemanager"
	volumetypes "k8s.io/kubernetes/pkg/volume/util/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

const (
	// callTimeout is how long a call waits. The volume manager keeps working after it, and the pod worker retries.
	callTimeout = 10 * time.Second
	tick        = 100 * time.Millisecond // the volume manager's own polling interval
	// refreshEvery is how often the manager checks whether a volume must be expanded or republished.
	refreshEvery = 20 * time.Second
)

// mounter is the RPC service that the agent calls.
type mounter struct {
	ctx     context.Context // net/rpc passes no context
	host    *host
	pods    *pods
	manager volumemanager.VolumeManager
	usage   usageCache
	devices *devices

	unstaging    *unstaging
	stopLookups  context.CancelFunc
	awaitLookups sync.Once
	reported     atomic.Pointer[[]corev1.UniqueVolumeName] // the last stored status.volumesInUse
}

// Ping shows that the mounter responds. net/rpc requires the arguments.
func (*mounter) Ping(bool, *bool) error { return nil }

// Mount returns when all volumes of a pod are mounted. If some fail, it still records the others.
func (m *mounter) Mount(p *corev1.Pod, mounts *map[string]external.Mount) (err error) {
	*mounts, err = m.pods.add(p)
	if err != nil {
		return err
	}
	if len(*mounts) == len(p.Spec.Volumes) { // an earlier call has mounted them all
		return nil
	}
	waitErr := m.awaitMounts(p)
	earlier := *mounts // a restarted manager omits them until it has checked them
	*mounts = map[string]external.Mount{}
	maps.Copy(*mounts, earlier)
	for name, v := range m.manager.GetMountedVolumesForPod(volumetypes.UniquePodName(p.UID)) {
		if v.BlockVolumeMapper != nil {
			(*mounts)[name] = external.Mount{Path: filepath.Join(v.BlockVolumeMapper.GetPodDeviceMapPath()), ReadOnly: v.ReadOnly}
		} else if v.Mounter != nil {
			// Create a missing hostPath, which kubelet leaves to the container runtime.
			if _, err := os.Lstat(v.Mounter.GetPath()); errors.Is(err, fs.ErrNotExist) && !strings.HasPrefix(v.Mounter.GetPath(), m.host.GetPodsDir()) {
				if err := os.MkdirAll(v.Mounter.GetPath(), 0o755); err != nil {
					return err
				}
			}
			(*mounts)[name] = external.Mount{Path: v.Mounter.GetPath(), ReadOnly: v.Mounter.GetAttributes().ReadOnly}
		}
	}
	return errors.Join(waitErr, m.pods.update(record{p, *mounts}))
}

func (m *mounter) awaitMounts(p *corev1.Pod) error {
	ctx, cancel := context.WithTimeout(m.ctx, callTimeout)
	defer cancel()
	if err := m.manager.WaitForAttachAndMount(ctx, p); err != nil {
		if warning := m.pods.lastWarning(p.UID); warning != "" {
			return errors.New(warning)
		}
		return fmt.Errorf("unable to attach or mount volumes: %w", err)
	}
	return nil
}

// Unmount returns when a pod's volumes are unmounted and its directory is removed.
func (m *mounter) Unmount(uid types.UID, done *bool) error {
	err := m.unstaging.drop(uid)
	if err != nil {
		return err
	}
	pollErr := wait.PollUntilContextTimeout(m.ctx, tick, callTimeout, false, func(context.Context) (bool, error) {
		err = m.removePodDir(uid)
		return err == nil, nil
	})
	*done = pollErr == nil
	return err // of the last attempt
}

// removePodDir removes a pod's directory once the manager has unmounted its volumes. It never deletes volume data.
func (m *mounter) removePodDir(uid types.UID) error {
	dir := m.host.podDir(uid)
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil {
		return err
	}
	if len(mounts) > 0 || !m.manager.ReconcilerStatesHasBeenSynced() || m.manager.HasPossiblyMountedVolumesForPod(volumetypes.UniquePodName(uid)) {
		return fmt.Errorf("volumes in %s are not unmounted yet: check that their driver is running, and see the agent's log", dir)
	}
	var removable []string
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error { // a missed entry makes the removal of its parent fail
		if err == nil && (e.IsDir() || e.Name() == "vol_data.json") { // the CSI plugin's metadata
			removable = append(removable, path)
		}
		return nil
	})
	for _, path := range slices.Backward(removable) {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// reportVolumesInUse maintains the Node's status.volumesInUse, which keeps volumes from being detached. The
// manager mounts an attachable volume only after it has been reported.
func (m *mounter) reportVolumesInUse() {
	reported := []corev1.UniqueVolumeName{"nothing yet"} // matches no real list, which forces the first patch
	wait.UntilWithContext(m.ctx, func(ctx context.Context) {
		if !m.manager.ReconcilerStatesHasBeenSynced() {
			return
		}
		if inUse := m.manager.GetVolumesInUse(); !slices.Equal(inUse, reported) {
			patch, _ := json.Marshal(map[string]any{ // strings always encode
				"metadata": map[string]any{"annotations": map[string]string{api.AttachAnnotation: "true"}},
				"status":   map[string]any{"volumesInUse": inUse},
			})
			if _, err := m.host.client.CoreV1().Nodes().PatchStatus(ctx, m.host.Node, patch); err != nil {
				klog.ErrorS(err, "cannot report the volumes in use")
				reported = []corev1.UniqueVolumeName{"not known"} // forces another patch
				time.Sleep(2 * time.Second)
				return
			}
			reported = inUse
			m.reported.Store(&inUse)
		}
		m.manager.MarkVolumesAsReportedInUse(reported)
	}, tick)
}

// refresh periodically makes the volume manager reprocess every pod. The canceled context keeps it from waiting.
func (m *mounter) refresh() {
	canceled, cancel := context.WithCancel(m.ctx)
	cancel()
	wait.Until(func() {
		for _, p := range m.pods.GetPods() {
			_ = m.manager.WaitForAttachAndMount(canceled, p) // the only way to make the manager reread a pod's PVCs
		}
	}, refreshEvery, m.ctx.Done())
}
