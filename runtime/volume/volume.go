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
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/pod"
	"github.com/troupe-sh/troupe/runtime/volume/external"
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

// Setup creates whatever p's volumes still need, and returns the mounts by container name. It keeps data that
// containers have written, and updates the files that are derived from s. One volume's failure does not stop the
// others; the errors are joined. A problem with one container's mounts is a [pod.MountError], and the other
// containers' mounts are still returned.
func (v *Volumes) Setup(ctx context.Context, p *corev1.Pod, s api.Sources) (map[string][]container.Mount, error) {
	if err := errors.Join(checkOwners(p), checkFileSize(p, s)); err != nil {
		return nil, err
	}
	paths, err := v.setupAll(ctx, p, s)
	if err != nil {
		return nil, err
	}
	// Show the volumes in the kubelet directory too, if a pod reads that. A failure there is only logged.
	v.publish(ctx, p, paths)
	var errs []error
	mounts := map[string][]container.Mount{}
	for _, c := range containers(p) {
		var all []container.Mount
		for _, d := range c.VolumeDevices {
			all = append(all, container.Mount{HostPath: paths[d.Name].Path, ContainerPath: filepath.Join("/", d.DevicePath), ReadOnly: paths[d.Name].ReadOnly, Device: true})
		}
		for i, m := range c.VolumeMounts {
			mount, err := v.mount(p, c, i, paths, s)
			if err != nil {
				errs = append(errs, &pod.MountError{Container: c.Name, Path: m.MountPath, Err: err})
				all = nil
				break
			}
			all = append(all, mount)
		}
		if len(all) > 0 {
			mounts[c.Name] = all
		}
	}
	return mounts, errors.Join(errs...)
}

// setupAll sets up a pod's volumes, and returns their locations by name.
func (v *Volumes) setupAll(ctx context.Context, p *corev1.Pod, s api.Sources) (map[string]external.Mount, error) {
	paths := map[string]external.Mount{}
	var errs []error
	if v.Storage != nil {
		defer v.Storage.recordWriters(p, paths) // once paths is filled
		errs = v.Storage.setup(ctx, p, paths)
		errs = append(errs, v.Storage.External.Expect(p)) // starts driver registration if p is a CSI driver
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
		paths[vol.Name] = external.Mount{Path: path}
	}
	return paths, errors.Join(errs...)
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

// setup sets up one volume and returns its path.
func (v *Volumes) setup(ctx context.Context, p *corev1.Pod, vol corev1.Volume, s api.Sources) (string, error) {
	switch {
	case vol.EmptyDir != nil:
		path := filepath.Join(v.dir, string(p.UID), volumesDir, emptyDirPlugin, vol.Name)
		return path, v.emptyDir(p, vol, path)
	case vol.HostPath != nil:
		// The path is unchanged, except for kubelet's directories for device plugins and the pod-resources API,
		// which manifests hard-code and the agent can keep elsewhere.
		here := corev1.HostPathVolumeSource{Path: v.machine.HostPath(vol.HostPath.Path), Type: vol.HostPath.Type}
		return here.Path, ensureHostPath(&here)
	case vol.Image != nil:
		return "", nil // the runtime mounts it for each container
	case vol.VolumeSource == corev1.VolumeSource{}:
		return "", errors.New("no volume source is specified")
	case filePluginDir(vol) == "":
		return "", fmt.Errorf("this volume type is %w: use a persistentVolumeClaim", ErrUnsupported)
	}
	files, err := Files(p, vol, s, v.machine)
	if err != nil {
		return "", err
	}
	path := filepath.Join(v.dir, string(p.UID), volumesDir, filePluginDir(vol), vol.Name)
	if err := v.projectTokens(ctx, p, vol, path, files); err != nil {
		return "", err
	}
	// A certificate that cannot be refreshed is reported, but does not hold back the volume's other files.
	complete, err := v.projectCertificates(ctx, p, vol, s, files)
	if !complete {
		return "", err
	}
	return path, cmp.Or(v.write(p, vol, path, files), err)
}

// emptyDir creates a directory that all of the pod's containers can write to. It sets the permissions only once,
// because containers may change them.
func (v *Volumes) emptyDir(p *corev1.Pod, vol corev1.Volume, path string) error {
	plugin := filepath.Join(v.dir, string(p.UID), pluginsDir, emptyDirPlugin, vol.Name)
	ready := filepath.Join(plugin, "ready")
	initialized, err := exists(path)
	if err != nil {
		return err
	}
	if initialized {
		if initialized, err = exists(ready); err != nil {
			return err
		}
	}
	if err := os.MkdirAll(path, 0o750); err != nil {
		return err
	}
	fsType, options, err := emptyDirFileSystem(p, vol.EmptyDir)
	if err != nil {
		return err
	}
	if fsType != "" {
		mounted, err := mountinfo.Mounted(path)
		if err != nil {
			return err
		}
		if !mounted {
			initialized = false // any ready file is from before a reboot
			if err := unix.Mount(fsType, path, fsType, 0, options); err != nil {
				return fmt.Errorf("mount %s on %s: %w", fsType, path, err)
			}
		}
	}
	if initialized {
		return nil
	}
	mode := uint32(0o777)
	if vol.EmptyDir.Medium == corev1.StorageMediumMemory {
		mode |= unix.S_ISVTX // as kubelet leaves it
	}
	if c := p.Spec.SecurityContext; c != nil && c.FSGroup != nil {
		mode |= unix.S_ISGID
		if err := os.Chown(path, -1, int(*c.FSGroup)); err != nil {
			return err
		}
	}
	if err := unix.Chmod(path, mode); err != nil {
		return fmt.Errorf("chmod %s: %w", path, err)
	}
	if err := os.MkdirAll(plugin, 0o750); err != nil {
		return err
	}
	return os.WriteFile(ready, nil, 0o640)
}

// emptyDirFileSystem returns the file system to mount for e; none for the default medium.
func emptyDirFileSystem(p *corev1.Pod, e *corev1.EmptyDirVolumeSource) (fsType, options string, err error) {
	switch {
	case e.Medium == corev1.StorageMediumDefault:
		return "", "", nil
	case e.Medium == corev1.StorageMediumMemory:
		return "tmpfs", tmpfsOptions(p, e), nil
	case helper.IsHugePageMedium(e.Medium):
		options, err = hugetlbfsOptions(p, e.Medium)
		return "hugetlbfs", options, err
	}
	return "", "", fmt.Errorf("medium %q is %w; use \"\", Memory or HugePages", e.Medium, ErrUnsupported)
}

// tmpfsOptions limits a tmpfs to the lower of its sizeLimit and the pod's memory limit, against which it counts.
func tmpfsOptions(p *corev1.Pod, e *corev1.EmptyDirVolumeSource) string {
	size := int64(0)
	if e.SizeLimit != nil {
		size = e.SizeLimit.Value()
	}
	sum := int64(0)
	for _, c := range p.Spec.Containers {
		limit := c.Resources.Limits.Memory().Value()
		if limit == 0 {
			sum = 0 // one unlimited container makes the pod unlimited
			break
		}
		sum += limit
	}
	if sum > 0 && (size == 0 || sum < size) {
		size = sum
	}
	if size == 0 {
		return ""
	}
	return "size=" + strconv.FormatInt(size, 10)
}

// ensureHostPath checks the type of a hostPath volume, and creates a missing path if the type allows that.
func ensureHostPath(h *corev1.HostPathVolumeSource) error {
	want := ptr.Deref(h.Type, corev1.HostPathUnset)
	st, err := os.Stat(h.Path)
	if errors.Is(err, fs.ErrNotExist) {
		switch want {
		case corev1.HostPathUnset, corev1.HostPathDirectoryOrCreate:
			return os.MkdirAll(h.Path, 0o755)
		case corev1.HostPathFileOrCreate:
			f, err := os.OpenFile(h.Path, os.O_CREATE|os.O_WRONLY, 0o644)
			if err != nil {
				return fmt.Errorf("%w: FileOrCreate does not create the parent directory", err)
			}
			return f.Close()
		}
	} else if err != nil {
		return err
	}
	is := func(t fs.FileMode) bool { return st != nil && st.Mode().Type() == t }
	wrong := func(what string) error { return fmt.Errorf("hostPath type check failed: %s is not %s", h.Path, what) }
	switch want {
	case corev1.HostPathUnset:
		return nil
	case corev1.HostPathDirectoryOrCreate, corev1.HostPathDirectory:
		if !is(fs.ModeDir) {
			return wrong("a directory")
		}
	case corev1.HostPathFileOrCreate, corev1.HostPathFile:
		if !is(0) { // a regular file has no type bits
			return wrong("a file")
		}
	case corev1.HostPathSocket:
		if !is(fs.ModeSocket) {
			return wrong("a socket file")
		}
	case corev1.HostPathCharDev:
		if !is(fs.ModeDevice | fs.ModeCharDevice) {
			return wrong("a character device")
		}
	case corev1.HostPathBlockDev:
		if !is(fs.ModeDevice) {
			return wrong("a block device")
		}
	default:
		return fmt.Errorf("%s is an invalid volume type", want)
	}
	return nil
}

// mount converts c.VolumeMounts[i] to a runtime mount, and binds its subPath.
func (v *Volumes) mount(p *corev1.Pod, c corev1.Container, i int, paths map[string]external.Mount, s api.Sources) (container.Mount, error) {
	m := c.VolumeMounts[i]
	from, ok := paths[m.Name]
	out := container.Mount{HostPath: from.Path, ContainerPath: filepath.Join("/", m.MountPath), ReadOnly: m.ReadOnly || from.ReadOnly}
	if !ok {
		return out, fmt.Errorf("the pod has no volume %q", m.Name)
	}
	// Volumes whose files the agent maintains are always read-only.
	agentWritesFiles := slices.ContainsFunc(p.Spec.Volumes, func(vol corev1.Volume) bool {
		return vol.Name == m.Name && filePluginDir(vol) != ""
	})
	out.ReadOnly = out.ReadOnly || agentWritesFiles
	hasSELinuxOptions := pod.SELinux(p, &c) != container.SELinux{}
	out.Relabel = hasSELinuxOptions && v.managed(p, m.Name, from.Path)
	if m.RecursiveReadOnly != nil && *m.RecursiveReadOnly == corev1.RecursiveReadOnlyEnabled {
		return out, fmt.Errorf("recursiveReadOnly: Enabled is %w", ErrUnsupported)
	}
	switch mode := m.MountPropagation; {
	case mode == nil || *mode == corev1.MountPropagationNone:
	case *mode == corev1.MountPropagationHostToContainer:
		out.Propagation = "rslave"
	case *mode == corev1.MountPropagationBidirectional:
		out.Propagation = "rshared"
	default:
		return out, fmt.Errorf("invalid mountPropagation %q", *mode)
	}
	sub, err := v.subPath(p, c, m, s)
	if err != nil {
		return out, err
	}
	for _, vol := range p.Spec.Volumes {
		if vol.Name == m.Name && vol.Image != nil {
			out.Image = vol.Image.Reference
			out.SubPath = sub
			out.ReadOnly = true
			return out, nil
		}
	}
	if sub == "" {
		return out, nil
	}
	at := filepath.Join(v.dir, string(p.UID), subpathsDir, m.Name, c.Name, strconv.Itoa(i))
	bindSubPath := bind
	if agentWritesFiles {
		// bindFile does not create a missing subPath in the volume, where the directory would block a key that is
		// added later.
		bindSubPath = bindFile
	}
	if err := bindSubPath(out.HostPath, sub, at); err != nil {
		return out, fmt.Errorf("subPath %q of volume %q: %w", sub, m.Name, err)
	}
	out.HostPath = at
	return out, nil
}

// managed reports whether the agent created the volume at path, so that its files may be
// relabeled. Those of hostPath volumes and of other storage systems belong to others.
func (v *Volumes) managed(p *corev1.Pod, name, path string) bool {
	hostPath := slices.ContainsFunc(p.Spec.Volumes, func(vol corev1.Volume) bool { return vol.Name == name && vol.HostPath != nil })
	if hostPath {
		return false
	}
	podDir := filepath.Join(v.dir, string(p.UID))
	dataDir := filepath.Dir(v.dir)
	return strings.HasPrefix(path, podDir+"/") || strings.HasPrefix(path, disk.Dir(dataDir)+"/")
}

// subPath returns m's expanded and validated subPath, or "" for the whole volume.
func (v *Volumes) subPath(p *corev1.Pod, c corev1.Container, m corev1.VolumeMount, s api.Sources) (string, error) {
	sub := m.SubPath
	if m.SubPathExpr != "" {
		// The pod's address is known once its status has it.
		addr, _ := netip.ParseAddr(p.Status.PodIP)
		_, env, failed := pod.Environment(p, &c, pod.Setting{Machine: v.machine, Addr: addr, Addr6: clusternet.IPv6.PodIP(&p.Status), Sources: s})
		var missing []string
		var x pod.Expander
		sub = x.Expand(m.SubPathExpr, func(name string) string {
			value, ok := env[name]
			if !ok || value == "" {
				missing = append(missing, name)
			}
			return value
		})
		if err := x.Err(); err != nil {
			return "", fmt.Errorf("subPathExpr: %w", err)
		}
		if len(missing) > 0 {
			return "", errors.Join(fmt.Errorf("subPathExpr %q: no value for %s", m.SubPathExpr, strings.Join(missing, ", ")), failed)
		}
	}
	if filepath.IsAbs(sub) {
		return "", fmt.Errorf("subPath %q must not be an absolute path", sub)
	}
	if slices.Contains(strings.Split(sub, "/"), "..") {
		return "", fmt.Errorf("subPath %q must not contain \"..\"", sub)
	}
	if sub = filepath.Clean(sub); sub == "." {
		return "", nil
	}
	return sub, nil
}

// Teardown unmounts and removes what was set up for a pod. Unknown pods are no
// error.
func (v *Volumes) Teardown(ctx context.Context, uid types.UID) error {
	if uid == "" || strings.ContainsAny(string(uid), "/") || uid == "." || uid == ".." {
		return fmt.Errorf("invalid pod UID %q", uid)
	}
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
