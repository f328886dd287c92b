package nodehost

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// volumeHostPaths returns where this node's pods can keep data on the host: their writable hostPath volumes, and the
// hostPath and local PersistentVolumes. The paths of other nodes' volumes are normally absent here.
func (n *Node) volumeHostPaths() (paths []string) {
	hub := n.Replica.Hub()
	for _, p := range journal.ListOrSkip[*corev1.Pod](hub, "") {
		for _, v := range p.Spec.Volumes {
			if p.Spec.NodeName == n.Settings.Name && v.HostPath != nil && mountsWritable(p, v.Name) {
				paths = append(paths, v.HostPath.Path)
			}
		}
	}
	for _, v := range journal.ListOrSkip[*corev1.PersistentVolume](hub, "") {
		switch {
		case v.Spec.HostPath != nil:
			paths = append(paths, v.Spec.HostPath.Path)
		case v.Spec.Local != nil:
			paths = append(paths, v.Spec.Local.Path)
		}
	}
	return paths
}

func mountsWritable(p *corev1.Pod, volume string) bool {
	return slices.ContainsFunc(slices.Concat(p.Spec.InitContainers, p.Spec.Containers), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume && !m.ReadOnly })
	})
}
