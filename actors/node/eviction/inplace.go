package eviction

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A Compose container has files that its replacement would lack. Its memory and its processes are also released by a
// restart, which keeps those files.

// reasonRestarted is the reason of the Event about such a restart.
const reasonRestarted = "RestartedUnderPressure"

// restartsInPlace reports whether p is restarted instead of evicted when the node is low on a resource.
func restartsInPlace(what corev1.ResourceName, p *corev1.Pod, u podUsage) bool {
	if isOnDisk(what) || !dockercompat.HoldsData(p.Annotations) {
		return false
	}
	wouldStayDown := func(c corev1.Container) bool { return !pod.RestartsUnhealthy(p, &c) }
	if slices.ContainsFunc(p.Spec.Containers, wouldStayDown) {
		return false
	}
	// The files in a tmpfs outlast a restart. They then count for the pod, but for none of its containers.
	mostlyInTmpfs := what == memory && hasTmpfs(p) && u.ofContainers() < u.total/2
	return !mostlyInTmpfs
}

func hasTmpfs(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumMemory
	})
}

// ofContainers returns the usage of the running containers.
func (u podUsage) ofContainers() (sum int64) {
	for _, n := range u.containers {
		sum += n
	}
	return sum
}

// withoutStopped drops the pods that would be restarted, but have no running container.
func (m measured) withoutStopped(pods []*corev1.Pod) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool {
		u := m.used[p.UID]
		return len(u.containers) == 0 && restartsInPlace(m.resource, p, u)
	})
}
