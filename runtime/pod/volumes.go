package pod

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// VolumePath is the location of a volume on the host.
type VolumePath struct {
	Path     string // empty for an image volume
	ReadOnly bool
	Stale    bool // the latest setup failed, so Path is usable only if an earlier one has succeeded since boot
}

// VolumePaths holds a pod's volumes by name.
type VolumePaths map[string]VolumePath

// Covers reports whether v has all volumes that c uses.
func (v VolumePaths) Covers(c *corev1.Container) bool {
	for _, name := range volumeNames(c) {
		if _, ok := v[name]; !ok {
			return false
		}
	}
	return true
}

// UsedVolumes returns the volumes that any of p's containers uses. As in kubelet, only these are set up.
func UsedVolumes(p *corev1.Pod) []corev1.Volume {
	used := map[string]bool{}
	for _, part := range Parts(p) {
		for _, name := range volumeNames(part.Container) {
			used[name] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(p.Spec.Volumes), func(v corev1.Volume) bool { return !used[v.Name] })
}

func volumeNames(c *corev1.Container) (names []string) {
	for _, m := range c.VolumeMounts {
		names = append(names, m.Name)
	}
	for _, d := range c.VolumeDevices {
		names = append(names, d.Name)
	}
	return names
}
