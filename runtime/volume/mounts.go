package volume

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/pod"
)

var (
	errNotBlock      = errors.New("it is a file system volume: list it in volumeMounts, not in volumeDevices")
	errNotFileSystem = errors.New("it is a block volume: list it in volumeDevices, not in volumeMounts")
)

// Mounts returns the mounts for one start of c, from the volumes that Setup has returned. Like kubelet, it resolves
// subPaths again each time, because their files may have been created, replaced or renamed.
//
// The caller must cancel ctx when the start has finished. Until then, Setup does not replace the files that
// c mounts by subPath, because Linux cannot mount a deleted file.
func (v *Volumes) Mounts(ctx context.Context, p *corev1.Pod, c *corev1.Container, in pod.Setting) ([]container.Mount, error) {
	v.holdFiles(ctx, p, c)
	var all []container.Mount
	for _, d := range c.VolumeDevices {
		if !isBlock(p, d.Name) {
			return nil, fmt.Errorf("device %s of container %q: volume %q: %w", d.DevicePath, c.Name, d.Name, errNotBlock)
		}
		from := in.Volumes[d.Name]
		all = append(all, container.Mount{HostPath: from.Path, ContainerPath: filepath.Join("/", d.DevicePath), ReadOnly: from.ReadOnly, Device: true})
	}
	for i, m := range c.VolumeMounts {
		mount, err := v.mount(ctx, p, c, i, in)
		if err != nil {
			return nil, fmt.Errorf("mount %s of container %q: %w", m.MountPath, c.Name, err)
		}
		all = append(all, mount)
	}
	return all, nil
}

// isBlock reports whether a volume that Setup has returned is a raw block device. Setup has checked the volume's mode
// against the first container that uses it, but not against ephemeral containers that were added since.
func isBlock(p *corev1.Pod, volume string) bool {
	for _, c := range containers(p) {
		if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume }) {
			return false
		}
		if slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return d.Name == volume }) {
			return true
		}
	}
	return false
}

// mount converts c.VolumeMounts[i] to a runtime mount, and binds its subPath.
func (v *Volumes) mount(ctx context.Context, p *corev1.Pod, c *corev1.Container, i int, in pod.Setting) (container.Mount, error) {
	m := c.VolumeMounts[i]
	from, ok := in.Volumes[m.Name]
	out := container.Mount{HostPath: from.Path, ContainerPath: filepath.Join("/", m.MountPath), ReadOnly: m.ReadOnly || from.ReadOnly}
	index := slices.IndexFunc(p.Spec.Volumes, func(vol corev1.Volume) bool { return vol.Name == m.Name })
	if !ok || index < 0 {
		return out, fmt.Errorf("the pod has no volume %q", m.Name)
	}
	if isBlock(p, m.Name) {
		return out, fmt.Errorf("volume %q: %w", m.Name, errNotFileSystem)
	}
	vol := p.Spec.Volumes[index]
	if v.Storage != nil && needsStorage(vol) {
		if err := v.Storage.Disks.AwaitRemount(disk.User{Pod: p.UID, Claim: api.ClaimOf(p, &vol)}); err != nil {
			return out, err
		}
	}
	if vol.HostPath != nil {
		if err := ensureHostPath(from.Path, vol.HostPath.Type); err != nil {
			return out, err
		}
		v.publishSockets(from.Path)
	}
	agentWritesFiles := filePluginDir(vol) != ""
	out.ReadOnly = out.ReadOnly || agentWritesFiles
	hasSELinuxOptions := pod.SELinux(p, c) != container.SELinux{}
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
	sub, err := SubPath(p, c, m, in)
	if err != nil {
		return out, err
	}
	if vol.Image != nil {
		out.Image = vol.Image.Reference
		out.SubPath = sub
		out.ReadOnly = true
		return out, nil
	}
	if sub == "" {
		out.FillVia = v.fillDir(p, vol, from)
		return out, nil
	}
	out.HostPath = filepath.Join(v.dir, string(p.UID), subpathsDir, m.Name, c.Name, strconv.Itoa(i))
	b := binding{
		root: from.Path, sub: sub, at: out.HostPath,
		keepRoot: agentWritesFiles, hostLinks: v.isHostDirectory(p, vol, from.Path), shared: out.Propagation == "rshared",
	}
	if err := v.bindSubPath(ctx, p.UID, b); err != nil {
		return out, fmt.Errorf("subPath %q of volume %q: %w", sub, m.Name, err)
	}
	return out, nil
}

// fillDir returns [container.Mount.FillVia]. Only a built-in volume has a private directory around its data.
func (v *Volumes) fillDir(p *corev1.Pod, vol corev1.Volume, from pod.VolumePath) string {
	if v.Storage == nil || from.ReadOnly || !dockercompat.Fills(p.Annotations, vol.Name) {
		return ""
	}
	id, builtIn := v.Storage.Disks.Of(disk.User{Pod: p.UID, Claim: api.ClaimOf(p, &vol)})
	if !builtIn || v.Storage.Disks.Path(id) != from.Path {
		return ""
	}
	return filepath.Dir(from.Path)
}

// bindSubPath resolves b without the pod's lock, so that a hung file server blocks neither the pod's other subPaths
// nor its teardown.
func (v *Volumes) bindSubPath(ctx context.Context, uid types.UID, b binding) error {
	if err := ctx.Err(); err != nil { // resolve can create directories
		return err
	}
	locks := v.locksOf(uid)
	from, err := b.resolve()
	if err != nil {
		return err
	}
	defer from.close()
	locks.subPaths.Lock()
	defer locks.subPaths.Unlock()
	if err := ctx.Err(); err != nil { // the pod may have been torn down
		return err
	}
	return b.attach(from)
}

// isHostDirectory reports whether vol is a hostPath, directly or through a PersistentVolume. All other volumes are
// built in, or mounted in a directory that is named after the pod.
func (v *Volumes) isHostDirectory(p *corev1.Pod, vol corev1.Volume, path string) bool {
	return !v.managed(p, vol.Name, path) && !strings.Contains(path, "/"+string(p.UID)+"/")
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

// SubPath returns m's expanded and validated subPath, or "" for the whole volume.
func SubPath(p *corev1.Pod, c *corev1.Container, m corev1.VolumeMount, in pod.Setting) (string, error) {
	sub := m.SubPath
	if m.SubPathExpr != "" {
		_, env, failed := pod.Environment(p, c, in)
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
