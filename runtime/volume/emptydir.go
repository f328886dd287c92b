package volume

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper"

	"github.com/troupe-sh/troupe/runtime/pod"
)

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
	fsType, options, err := emptyDirFileSystem(p, vol.EmptyDir, v.machine)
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
			if err := mountInMemory(fsType, path, options); err != nil {
				return err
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
func emptyDirFileSystem(p *corev1.Pod, e *corev1.EmptyDirVolumeSource, m pod.Machine) (fsType, options string, err error) {
	switch {
	case e.Medium == corev1.StorageMediumDefault:
		return "", "", nil
	case e.Medium == corev1.StorageMediumMemory:
		return "tmpfs", tmpfsOptions(p, e, m), nil
	case helper.IsHugePageMedium(e.Medium):
		options, err = hugetlbfsOptions(p, e.Medium)
		return "hugetlbfs", options, err
	}
	return "", "", fmt.Errorf("medium %q is %w; use \"\", Memory or HugePages", e.Medium, ErrUnsupported)
}

// tmpfsOptions limits a tmpfs to the lowest of its sizeLimit, the pod's memory limit and the node's allocatable memory.
func tmpfsOptions(p *corev1.Pod, e *corev1.EmptyDirVolumeSource, m pod.Machine) string {
	limits := []int64{pod.Limits(p, m).Memory, m.Allocatable.Memory().Value()}
	if e.SizeLimit != nil {
		limits = append(limits, e.SizeLimit.Value())
	}
	limits = slices.DeleteFunc(limits, func(limit int64) bool { return limit <= 0 })
	if len(limits) == 0 {
		return ""
	}
	return "size=" + strconv.FormatInt(slices.Min(limits), 10)
}

// mountInMemory mounts a tmpfs or hugetlbfs. A tmpfs gets noswap if the kernel supports it (Linux 6.4).
func mountInMemory(fsType, path, options string) error {
	if fsType == "tmpfs" && unix.Mount(fsType, path, fsType, 0, "noswap,"+options) == nil {
		return nil
	}
	if err := unix.Mount(fsType, path, fsType, 0, options); err != nil {
		return fmt.Errorf("mount %s on %s: %w", fsType, path, err)
	}
	return nil
}
