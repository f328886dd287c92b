package volumepolicy

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// WritableHostPaths returns the sorted host paths in which a pod can store data.
func WritableHostPaths(pod *corev1.PodSpec) (paths []string) {
	writable := map[string]bool{} // by volume name
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		for _, m := range c.VolumeMounts {
			writable[m.Name] = writable[m.Name] || !m.ReadOnly
		}
	}
	for _, v := range pod.Volumes {
		if v.HostPath != nil && writable[v.Name] && canHoldData(v.HostPath) {
			paths = append(paths, path.Clean(v.HostPath.Path))
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// canHoldData is false for sockets, for character devices, and for the file systems that a reboot clears.
func canHoldData(source *corev1.HostPathVolumeSource) bool {
	switch ptr.Deref(source.Type, corev1.HostPathUnset) {
	case corev1.HostPathSocket, corev1.HostPathCharDev:
		return false
	case corev1.HostPathBlockDev:
		return true
	}
	contains := func(dir string) bool { return strings.HasPrefix(path.Clean(source.Path)+"/", dir) }
	return !slices.ContainsFunc([]string{"/dev/", "/proc/", "/sys/", "/run/", "/var/run/"}, contains)
}
