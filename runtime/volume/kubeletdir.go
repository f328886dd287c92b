package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/volume/external"
)

// localPlugin is the directory of Troupe's own PersistentVolumes. Under kubernetes.io~local-volume
// the mounter, the process that runs kubelet's volume manager, would unmount them as orphans.
const localPlugin = "troupe.sh~local"

// publishedPlugins are the directories in KUBELET/pods/UID/volumes that the mounter does not own.
var publishedPlugins = []string{emptyDirPlugin, configMapPlugin, secretPlugin, downwardAPIPlugin, projectedPlugin, localPlugin}

// kubeletView bind-mounts every pod's volumes at KUBELET/pods/UID/volumes/PLUGIN/NAME, where
// backup tools read them. The mounts exist only while a pod on this node reads that directory.
type kubeletView struct {
	mu      sync.Mutex
	volumes map[types.UID]map[string]string // PLUGIN/NAME → the volume's directory
	readers map[types.UID]bool              // pods that mount the kubelet directory; see readsPodDirs
	dir     string                          // KUBELET/pods; empty while nothing is published
}

// publish notes the volumes of p, and publishes them if there is a reader. Failures are only
// logged, because p can run without the view.
func (v *Volumes) publish(ctx context.Context, p *corev1.Pod, paths pod.VolumePaths) {
	if v.Storage == nil {
		return
	}
	volumes := v.publishable(ctx, p, paths)
	view := &v.view
	view.mu.Lock()
	defer view.mu.Unlock()
	if view.volumes == nil {
		view.volumes, view.readers = map[types.UID]map[string]string{}, map[types.UID]bool{}
	}
	view.volumes[p.UID] = volumes
	newReader := !view.readers[p.UID] && readsPodDirs(p, v.Storage.External.PodsDir())
	if newReader {
		view.readers[p.UID] = true
	}
	var err error
	switch {
	case view.dir != "": // the other pods are already published
		err = view.bind(p.UID)
	case newReader:
		if view.dir, err = v.Storage.External.TakePodsDir(); err != nil {
			break
		}
		for uid := range view.volumes {
			err = errors.Join(err, view.bind(uid))
		}
	}
	if err != nil {
		v.Storage.Log.Warn("cannot publish pod volumes in the kubelet directory; backup tools will miss them", slog.Any("error", err))
	}
}

// publishSockets shows the sockets of device plugins and of the pod-resources API in the kubelet directory, if hostPath
// is that directory. The bind mounts are the host's and not the container's, because those would propagate to the
// host from a Bidirectional mount at every start. They stay until "troupe down". Failures are only logged, because
// most such pods need only other parts of the directory.
func (v *Volumes) publishSockets(hostPath string) {
	if v.Storage == nil || filepath.Clean(hostPath) != filepath.Dir(v.Storage.External.PodsDir()) {
		return
	}
	v.view.mu.Lock()
	defer v.view.mu.Unlock()
	podsDir, err := v.Storage.External.TakePodsDir()
	if err == nil {
		dir := filepath.Dir(podsDir)
		err = errors.Join(
			bindSockets(v.machine.DevicePlugins, filepath.Join(dir, agentdirs.DevicePlugins)),
			bindSockets(v.machine.PodResources, filepath.Join(dir, agentdirs.PodResources)))
	}
	if err != nil {
		v.Storage.Log.Warn("cannot show the sockets for devices in the kubelet directory; device plugins that mount all of it will miss them", slog.Any("error", err))
	}
}

// bindSockets mounts the directory from at the path at. An empty from stands for the kubelet's own directory.
func bindSockets(from, at string) error {
	if from == "" {
		return nil
	}
	if _, err := os.Readlink(at); err == nil { // an administrator's, for a plugin on the host
		return fmt.Errorf("%s is a symbolic link, which does not resolve in a container: remove it", at)
	}
	if err := os.MkdirAll(from, 0o750); err != nil {
		return err
	}
	return binding{root: from, sub: ".", at: at}.bind()
}

// publishable returns the directories of p's volumes by PLUGIN/NAME. As with the kubelet, the name
// of a PVC's directory is that of its PersistentVolume.
func (v *Volumes) publishable(ctx context.Context, p *corev1.Pod, paths pod.VolumePaths) map[string]string {
	volumes := map[string]string{}
	for _, vol := range p.Spec.Volumes {
		path := paths[vol.Name].Path
		if !v.managed(p, vol.Name, path) {
			continue
		}
		if !needsStorage(vol) {
			plugin := filepath.Base(filepath.Dir(path))
			volumes[filepath.Join(plugin, vol.Name)] = path
		} else if name, err := v.Storage.volumeName(ctx, p, vol); err == nil {
			volumes[filepath.Join(localPlugin, name)] = path
		} else {
			v.Storage.Log.Warn("cannot look up the PersistentVolume of a pod; backup tools may miss it", slog.String("pod", p.Namespace+"/"+p.Name), slog.Any("error", err))
		}
	}
	return volumes
}

// readsPodDirs reports whether p mounts podsDir, or a directory above or below it. The root
// directory does not count, which monitoring agents mount, nor does a Bidirectional mount, with
// which a CSI driver adds its own volumes.
func readsPodDirs(p *corev1.Pod, podsDir string) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(vol corev1.Volume) bool {
		if vol.HostPath == nil {
			return false
		}
		path := filepath.Clean(vol.HostPath.Path) + "/" // "//" for the root directory
		if !strings.HasPrefix(podsDir+"/", path) && !strings.HasPrefix(path, podsDir+"/") {
			return false
		}
		mounts, _ := mountsAndDevices(p, vol)
		return slices.ContainsFunc(mounts, func(m corev1.VolumeMount) bool {
			return m.MountPropagation == nil || *m.MountPropagation != corev1.MountPropagationBidirectional
		})
	})
}

func (k *kubeletView) bind(uid types.UID) error {
	dir := filepath.Join(k.dir, string(uid), volumesDir)
	err := os.MkdirAll(dir, 0o750)
	for name, path := range k.volumes[uid] {
		err = errors.Join(err, binding{root: path, sub: ".", at: filepath.Join(dir, name)}.bind())
	}
	return err
}

// unpublish removes a pod from the view, and all pods if it was the last reader.
func (v *Volumes) unpublish(uid types.UID) error {
	if v.Storage == nil {
		return nil
	}
	view := &v.view
	view.mu.Lock()
	defer view.mu.Unlock()
	delete(view.volumes, uid)
	delete(view.readers, uid)
	if view.dir != "" && len(view.readers) == 0 {
		for other := range view.volumes {
			if err := unbindPod(filepath.Join(view.dir, string(other))); err != nil {
				v.Storage.Log.Warn("cannot remove a pod's volumes from the kubelet directory", slog.Any("error", err))
			}
		}
		view.dir = ""
	}
	// The agent may have published the pod before it was restarted.
	dataDir := filepath.Dir(v.dir)
	if dir := external.DirOf(dataDir); dir != "" {
		return unbindPod(filepath.Join(dir, external.PodsDir, string(uid)))
	}
	return nil
}

// unbindPod removes the view's mounts from a pod's directory. It removes only empty directories,
// so it cannot delete a volume's files.
func unbindPod(dir string) error {
	for _, plugin := range publishedPlugins {
		parent := filepath.Join(dir, volumesDir, plugin)
		entries, _ := os.ReadDir(parent) // most do not exist
		for _, e := range entries {
			at := filepath.Join(parent, e.Name())
			_ = unix.Unmount(at, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) // not mounted after a reboot; Rmdir reports any other cause
			if err := unix.Rmdir(at); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("remove %s: %w", at, err)
			}
		}
		_ = unix.Rmdir(parent)
	}
	// These stay if the mounter has volumes in them.
	_ = unix.Rmdir(filepath.Join(dir, volumesDir))
	_ = unix.Rmdir(dir)
	return nil
}
