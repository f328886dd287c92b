package eviction

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	helpers "k8s.io/component-helpers/resource"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// hasStorageLimit reports whether a pod has an ephemeral storage limit or an emptyDir size limit.
func hasStorageLimit(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return sizeLimit(v) != nil }) ||
		slices.ContainsFunc(pod.Parts(p), func(c pod.Part) bool { return !c.Resources.Limits.StorageEphemeral().IsZero() })
}

// sizeLimit returns the limit of a disk-backed emptyDir, or nil. The kernel enforces that of a tmpfs.
func sizeLimit(v corev1.Volume) *resource.Quantity {
	if e := v.EmptyDir; e != nil && e.Medium == corev1.StorageMediumDefault && e.SizeLimit != nil && e.SizeLimit.Sign() > 0 {
		return e.SizeLimit
	}
	return nil
}

// exceededLimit returns kubelet's message for a storage limit that the pod exceeds, or "".
func exceededLimit(p *corev1.Pod, u podUsage) string {
	for _, v := range p.Spec.Volumes {
		if limit := sizeLimit(v); limit != nil && u.files.Volumes[v.Name] > limit.Value() {
			return fmt.Sprintf("Usage of EmptyDir volume %q exceeds the limit %q. ", v.Name, limit)
		}
	}
	all := u.files.All
	for _, n := range u.containers {
		all += n
	}
	if limit := helpers.PodLimits(p, helpers.PodResourcesOptions{})[disk]; !limit.IsZero() && all > limit.Value() {
		return fmt.Sprintf("Pod ephemeral local storage usage exceeds the total limit of containers %s. ", &limit)
	}
	for _, c := range pod.Parts(p) {
		limit := c.Resources.Limits.StorageEphemeral()
		used := u.containers[c.Name] + u.files.Logs[c.Name] // the writable layer and the logs
		if !limit.IsZero() && used > limit.Value() {
			return fmt.Sprintf("Container %s exceeded its local ephemeral storage limit %q. ", c.Name, limit)
		}
	}
	return ""
}
