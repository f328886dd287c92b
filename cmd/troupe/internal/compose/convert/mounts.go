package convert

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// mount is an entry of a service's "volumes".
type mount struct {
	types.ServiceVolumeConfig
	owner string // the service that declares it, which differs with volumes_from

	volumeSchedule string // x-troupe.backup of a volume that stands for a bind mount
}

func (m mount) volumeOptions() types.ServiceVolumeVolume {
	return ptr.Deref(m.Volume, types.ServiceVolumeVolume{})
}

func (s *service) setMounts() {
	s.checkChosenBinds()
	mounts := s.mountsOf(s.config)
	for _, target := range sortedKeys(mounts) {
		m := mounts[target]
		s.checkMountSettings(m)
		switch m.Type {
		case types.VolumeTypeVolume:
			s.mountVolume(m)
		case types.VolumeTypeBind:
			s.mountBind(m)
		case types.VolumeTypeTmpfs:
			s.warnOfLastingTmpfs()
			s.mountMemory(m.Target, ptr.Deref(m.Tmpfs, types.ServiceVolumeTmpfs{}).Size).ReadOnly = m.ReadOnly
		case types.VolumeTypeImage:
			image := &corev1.ImageVolumeSource{Reference: m.Source, PullPolicy: corev1.PullIfNotPresent}
			s.attach(m.Target, corev1.VolumeSource{Image: image}).SubPath = ptr.Deref(m.Image, types.ServiceVolumeImage{}).SubPath
		default:
			s.failf("volumes", "the type %q is not supported; use volume, bind, tmpfs or image", m.Type)
		}
	}
	for _, entry := range s.config.Tmpfs {
		target, options, _ := strings.Cut(entry, ":")
		s.mountTmpfs(target, options)
	}
	if s.config.ShmSize > 0 && !s.isMounted("/dev/shm") && !s.pod.Spec.HostIPC {
		s.mountMemory("/dev/shm", s.config.ShmSize)
	}
	s.mountDevices()
	s.checkStorageKeys()
}

// mountsOf returns a service's own mounts and those of volumes_from, by target.
func (c *converter) mountsOf(config types.ServiceConfig) map[string]mount {
	mounts := map[string]mount{}
	for _, entry := range config.VolumesFrom {
		name, mode, _ := strings.Cut(entry, ":")
		if strings.HasPrefix(entry, types.ContainerPrefix) {
			c.about("service", config.Name).failf("volumes_from", "%s is outside the project; use an external volume", entry)
			continue
		}
		c.about("service", config.Name).warnf("volumes_from", "shares only the volumes that the file lists for %q, not those of its image", name)
		for target, m := range c.mountsOf(c.project.Services[name]) {
			m.ReadOnly = m.ReadOnly || mode == "ro"
			mounts[target] = m
		}
	}
	for _, volume := range config.Volumes {
		mounts[volume.Target] = mount{ServiceVolumeConfig: volume, owner: config.Name}
	}
	return mounts
}

// attach mounts source at target. The caller can set the mount's options until the next call.
func (s *service) attach(target string, source corev1.VolumeSource) *corev1.VolumeMount {
	target = path.Join("/", target)
	if s.isMounted(target) {
		s.failf("volumes", "%s is mounted twice; remove one of the mounts", target)
	}
	s.container.VolumeMounts = append(s.container.VolumeMounts, corev1.VolumeMount{Name: s.addVolume(target, source), MountPath: target})
	return &s.container.VolumeMounts[len(s.container.VolumeMounts)-1]
}

// addVolume adds a volume to the pod, and returns its name. All mounts of a PVC share one volume.
func (s *service) addVolume(target string, source corev1.VolumeSource) string {
	name := uniqueName(target)
	if source.PersistentVolumeClaim != nil {
		name = Name(source.PersistentVolumeClaim.ClaimName)
	}
	if !slices.ContainsFunc(s.pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == name }) {
		s.pod.Spec.Volumes = append(s.pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	return name
}

// attachData mounts storage that outlives the pod.
func (s *service) attachData(m mount, source corev1.VolumeSource, subPath string) *corev1.VolumeMount {
	s.exclusive = s.exclusive || !m.ReadOnly || source.PersistentVolumeClaim != nil
	attached := s.attach(m.Target, source)
	attached.ReadOnly = m.ReadOnly
	attached.SubPath = path.Join(subPath, m.volumeOptions().Subpath)
	return attached
}

func (s *service) isMounted(target string) bool {
	return slices.ContainsFunc(s.container.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == target })
}

// mountTmpfs translates mount options such as "size=64m,ro".
func (s *service) mountTmpfs(target, options string) {
	var size types.UnitBytes
	readOnly := false
	for option := range strings.SplitSeq(options, ",") {
		switch value, isSize := strings.CutPrefix(option, "size="); {
		case isSize && size.DecodeMapstructure(value) == nil:
		case option == "ro":
			readOnly = true
		case !slices.Contains([]string{"", "rw", "exec", "mode=1777"}, option):
			s.warnf("tmpfs", "the option %s is ignored; %s", option, tmpfsMode)
		}
	}
	s.warnOfLastingTmpfs()
	s.mountMemory(target, size).ReadOnly = readOnly
}

func (s *service) warnOfLastingTmpfs() {
	s.warnf("tmpfs", "keeps its files when the container restarts; if the service needs it empty, delete them in its entrypoint")
}

func (s *service) mountMemory(target string, size types.UnitBytes) *corev1.VolumeMount {
	memory := &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}
	if size > 0 {
		memory.SizeLimit = new(byteQuantity(size))
	}
	return s.attach(target, corev1.VolumeSource{EmptyDir: memory})
}

func (s *service) mountDevices() {
	for _, device := range s.config.Devices {
		switch {
		case !path.IsAbs(device.Source):
			s.failf("devices", "%s is not a device file; specify its path, or use gpus", device.Source)
		case !s.config.Privileged:
			s.failf("devices", `only a privileged container can open %s; set "privileged: true", or remove the device`, device.Source)
		default:
			volume := types.ServiceVolumeConfig{Source: device.Source, Target: cmp.Or(device.Target, device.Source)}
			s.mountHostPath(mount{ServiceVolumeConfig: volume}, corev1.HostPathUnset)
		}
	}
}
