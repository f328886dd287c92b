// Package volume sets up pod volumes: emptyDir (on disk, in memory or in huge pages), hostPath, and
// ConfigMap, Secret and downward API volumes, whose files Kubernetes' AtomicWriter
// writes and updates. The container runtime mounts image volumes, and a [Storage]
// provides persistent volumes.
//
// Everything is created under DATA/pods/UID, so that it can be recovered after a crash:
//
//	volumes/PLUGIN/NAME                    the volume: kubernetes.io~empty-dir, kubernetes.io~secret …
//	plugins/kubernetes.io~empty-dir/NAME   contains the file "ready" once permissions are set
//	plugins/kubernetes.io~projected/NAME   encrypted copies of the volume's tokens and certificates
//	volume-subpaths/NAME/CONTAINER/N       the bind mount for the subPath of the Nth mount
//
// While a pod reads the kubelet directory, the volumes are also mounted there; see kubeletView.
package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// ErrUnsupported means that Troupe does not support a volume type or setting.
var ErrUnsupported = errors.New("not supported")

// Volumes manages the volumes of a node's pods.
type Volumes struct {
	Storage *Storage // may be nil

	dir     string // DATA/pods
	machine pod.Machine
	tokens  tokenCache
	certs   certificateCache
	view    kubeletView
	locks   sync.Map // by pod UID: *podLocks
}

// New returns the Volumes of node m, stored under dataDir. If t is nil, no service account token can be requested.
func New(dataDir string, m pod.Machine, t Tokens) *Volumes {
	return &Volumes{
		dir: filepath.Join(dataDir, "pods"), machine: m,
		tokens: tokenCache{issuer: t, now: time.Now, byPod: map[types.UID]map[string]token{}},
		certs:  certificateCache{now: time.Now, byPod: map[types.UID]map[string]certificateState{}},
	}
}

// Again returns the time until Setup must be called again to renew a pod's tokens and certificates, or false if
// none will be due.
func (v *Volumes) Again(uid types.UID) (time.Duration, bool) {
	due := append(v.tokens.renewals(uid), v.certs.renewals(uid)...)
	if len(due) == 0 {
		return 0, false
	}
	return max(slices.MinFunc(due, time.Time.Compare).Sub(v.tokens.now()), time.Second), true
}

const (
	emptyDirPlugin = "kubernetes.io~empty-dir"
	volumesDir     = "volumes"
	pluginsDir     = "plugins"
	subpathsDir    = "volume-subpaths"
)

// ownedDirs are the subdirectories of a pod's directory that this package creates.
var ownedDirs = []string{volumesDir, pluginsDir, subpathsDir}

// Setup creates whatever the volumes that p's containers use still need, and returns their locations. It keeps data
// that containers have written, and updates the files that are derived from s. One volume's failure does not stop
// the others; the errors are joined. The result is nil if an error concerns the whole pod.
func (v *Volumes) Setup(ctx context.Context, p *corev1.Pod, s api.Sources) (pod.VolumePaths, error) {
	p = new(*p)
	p.Spec.Volumes = pod.UsedVolumes(p)
	if err := errors.Join(checkOwners(p), checkFileSize(p, s)); err != nil {
		return nil, err
	}
	paths := pod.VolumePaths{}
	var errs []error
	if v.Storage != nil {
		if err := v.Storage.External.Expect(p); err != nil { // starts driver registration if p is a CSI driver
			return nil, err
		}
		defer v.Storage.recordWriters(p, paths) // once paths is filled
		errs = v.Storage.setup(ctx, p, paths)
	}
	for _, vol := range p.Spec.Volumes {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if needsStorage(vol) && v.Storage != nil {
			continue
		}
		path, err := v.setup(ctx, p, vol, s)
		if err != nil {
			errs = append(errs, setupFailed(vol, err))
		}
		if err == nil || survivesFailure(vol, path) {
			paths[vol.Name] = pod.VolumePath{Path: path, Stale: err != nil}
		}
	}
	// Show the volumes in the kubelet directory too, if a pod reads that. A failure there is only logged.
	v.publish(ctx, p, paths)
	return paths, errors.Join(errs...)
}

// survivesFailure reports whether the result of an earlier setup of vol can be mounted after a failed one.
func survivesFailure(vol corev1.Volume, path string) bool {
	if filePluginDir(vol) == "" {
		return vol.HostPath != nil // Mounts checks it again
	}
	hasFiles, _ := exists(filepath.Join(path, dataLink))
	return hasFiles
}

// setupFailed wraps err in kubelet's message.
func setupFailed(vol corev1.Volume, err error) error {
	return fmt.Errorf("MountVolume.SetUp failed for volume %q : %w", vol.Name, err)
}

func containers(p *corev1.Pod) []corev1.Container {
	all := slices.Concat(p.Spec.InitContainers, p.Spec.Containers)
	for _, e := range p.Spec.EphemeralContainers {
		all = append(all, corev1.Container(e.EphemeralContainerCommon))
	}
	return all
}

// setup sets up one volume and returns its path, even after a failure.
func (v *Volumes) setup(ctx context.Context, p *corev1.Pod, vol corev1.Volume, s api.Sources) (string, error) {
	switch {
	case vol.EmptyDir != nil:
		path := filepath.Join(v.dir, string(p.UID), volumesDir, emptyDirPlugin, vol.Name)
		return path, v.emptyDir(p, vol, path)
	case vol.HostPath != nil:
		// The path is unchanged, except for kubelet's directories for device plugins and the pod-resources API,
		// which manifests hard-code and the agent can keep elsewhere.
		path := v.machine.HostPath(vol.HostPath.Path)
		if ptr.Deref(vol.HostPath.Type, corev1.HostPathUnset) == corev1.HostPathUnset {
			return path, nil // an init container may create it as a file; otherwise Mounts creates a directory
		}
		return path, ensureHostPath(path, vol.HostPath.Type)
	case vol.Image != nil:
		return "", nil // the runtime mounts it for each container
	case vol.VolumeSource == corev1.VolumeSource{}:
		return "", errors.New("no volume source is specified")
	case filePluginDir(vol) == "":
		return "", fmt.Errorf("this volume type is %w: use a persistentVolumeClaim", ErrUnsupported)
	}
	path := filepath.Join(v.dir, string(p.UID), volumesDir, filePluginDir(vol), vol.Name)
	files, err := Files(p, vol, s, v.machine)
	if err != nil {
		return path, err
	}
	if err := v.projectTokens(ctx, p, vol, path, files); err != nil {
		return path, err
	}
	// A certificate that cannot be refreshed is reported, but does not hold back the volume's other files.
	complete, err := v.projectCertificates(ctx, p, vol, s, files)
	if !complete {
		return path, err
	}
	return path, cmp.Or(v.write(p, vol, path, files), err)
}

// Teardown unmounts and removes what was set up for a pod. Unknown pods are no
// error.
func (v *Volumes) Teardown(ctx context.Context, uid types.UID) error {
	if uid == "" || strings.ContainsAny(string(uid), "/") || uid == "." || uid == ".." {
		return fmt.Errorf("invalid pod UID %q", uid)
	}
	locks := v.locksOf(uid)
	locks.subPaths.Lock()
	defer locks.subPaths.Unlock()
	defer v.locks.Delete(uid)
	v.tokens.forget(uid)
	v.certs.forget(uid)
	if err := v.unpublish(uid); err != nil {
		return err
	}
	if err := v.removeOwnedDirs(ctx, uid); err != nil || v.Storage == nil { // first, because it unmounts the subPaths of Storage volumes
		return err
	}
	return v.Storage.release(ctx, uid)
}

func (v *Volumes) removeOwnedDirs(ctx context.Context, uid types.UID) error {
	dir, err := filepath.EvalSymlinks(filepath.Join(v.dir, string(uid)))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	detachSubPaths(dir)
	for _, sub := range ownedDirs {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := unmountAndRemove(filepath.Join(dir, sub)); err != nil {
			return fmt.Errorf("tear down volumes of pod %s: %w", uid, err)
		}
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTEMPTY) {
		return err
	}
	return nil
}

// detachSubPaths also removes the mount points, which unmounts their copies in other mount namespaces. Such a copy
// would keep the volume's file system mounted.
func detachSubPaths(podDir string) {
	subPaths, _ := fs.Glob(os.DirFS(podDir), subpathsDir+"/*/*/*") // the pattern is valid
	for _, at := range subPaths {
		_ = unbind(filepath.Join(podDir, at)) // a teardown reports what remains
	}
}

// Pods returns the pods that have volumes on this node.
func (v *Volumes) Pods(context.Context) ([]types.UID, error) {
	entries, err := os.ReadDir(v.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var uids []types.UID
	for _, e := range entries {
		if e.Type().IsRegular() {
			continue // a stray file
		}
		for _, sub := range ownedDirs {
			has, err := exists(filepath.Join(v.dir, e.Name(), sub))
			if err != nil {
				return nil, err
			}
			if has {
				uids = append(uids, types.UID(e.Name()))
				break
			}
		}
	}
	if v.Storage != nil {
		uids = slices.Concat(uids, v.Storage.Disks.Pods(), v.Storage.External.Pods())
	}
	slices.Sort(uids)
	return slices.Compact(uids), nil
}

func exists(path string) (bool, error) {
	_, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
