package workload

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// WaitAnnotation, if "false" on a new pod, lets it mount the volumes that a terminating pod of its workload uses.
const WaitAnnotation = "troupe.sh/wait-for-mounts"

// WaitsForMounts reports whether p has not opted out with [WaitAnnotation].
func WaitsForMounts(p *corev1.Pod) bool { return p.Annotations[WaitAnnotation] != "false" }

// WritableMounts returns the mounts through which p's containers can write to files in v that other pods use too.
func WritableMounts(p *corev1.Pod, v corev1.Volume) (mounts []corev1.VolumeMount) {
	if v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly {
		return nil
	}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			if m.Name == v.Name && !m.ReadOnly && !isPerPod(c, m) {
				mounts = append(mounts, m)
			}
		}
	}
	return mounts
}

// isPerPod reports whether the subpath of m contains the pod's name or UID.
func isPerPod(c corev1.Container, m corev1.VolumeMount) bool {
	return slices.ContainsFunc(c.Env, func(e corev1.EnvVar) bool {
		if e.ValueFrom == nil || e.ValueFrom.FieldRef == nil || !strings.Contains(m.SubPathExpr, "$("+e.Name+")") {
			return false
		}
		field := e.ValueFrom.FieldRef.FieldPath
		return field == "metadata.name" || field == "metadata.uid"
	})
}

// SharesWritable reports whether sibling is a ready pod of p's workload that is not terminating, and can write to
// the host path or PVC of p's volume v. p would then be a second writer in any case, so it need not wait.
func SharesWritable(sibling, p *corev1.Pod, v corev1.Volume) bool {
	serves := sibling.DeletionTimestamp == nil && isReady(sibling)
	return serves && sibling.UID != p.UID && Same(sibling, p) && CanWrite(sibling, v)
}

// CanWrite reports whether p can write to the host path or PVC of v, which is a volume of another pod in p's namespace.
func CanWrite(p *corev1.Pod, v corev1.Volume) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(own corev1.Volume) bool {
		return sameSource(own, v) && len(WritableMounts(p, own)) > 0
	})
}

func sameSource(a, b corev1.Volume) bool {
	switch {
	case a.HostPath != nil && b.HostPath != nil:
		return a.HostPath.Path == b.HostPath.Path
	case a.PersistentVolumeClaim != nil && b.PersistentVolumeClaim != nil:
		return a.PersistentVolumeClaim.ClaimName == b.PersistentVolumeClaim.ClaimName
	}
	return false
}

func isReady(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodRunning && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}
