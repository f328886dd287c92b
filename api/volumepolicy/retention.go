package volumepolicy

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	quota "k8s.io/apiserver/pkg/quota/v1"

	"github.com/troupe-sh/troupe/api/persistent"
)

// Unlike in Kubernetes, the reclaim policy Delete does not remove a built-in volume with its PVC. The volume stays
// Released for the StorageClass's keepDeleted period, so that the deletion can be undone. Its node first trims it,
// which returns the unused space to the host. The period starts then (Status.Trimmed), so it cannot run out for a
// volume whose node has been down since the release.

// KeptUntil returns the earliest time at which the volume of a deleted PVC is removed, or zero if it is never
// removed automatically. The retention period starts only once the volume's node is reachable.
func KeptUntil(v *corev1.PersistentVolume, s persistent.Status) time.Time {
	o, err := OptionsOf(s.Parameters, nil)
	released := v.Status.Phase == corev1.VolumeReleased && v.Status.LastPhaseTransitionTime != nil
	wasBound := v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != ""
	deletable := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	if err != nil || !released || !wasBound || !deletable {
		return time.Time{}
	}
	// The leader counts the time that has passed, so that a wrong clock cannot expire the volume. The count had
	// reached Elapsed at the time AsOf.
	if r := s.Retention; r.Elapsed > 0 {
		return r.AsOf.Add(o.KeepDeleted - r.Elapsed)
	}
	// Nothing is counted yet, so estimate from the trim or, until that happens, from the release.
	if s.Trimmed.After(v.Status.LastPhaseTransitionTime.Time) {
		return s.Trimmed.Add(o.KeepDeleted)
	}
	return v.Status.LastPhaseTransitionTime.Add(o.KeepDeleted)
}

// OverQuota returns the oldest volume to remove so that the volumes kept for deleted PVCs of q's
// namespace fit into q's limits on storage and PVC count, or nil. Existing PVCs are not counted, so
// re-creating a PVC never displaces the one that was just deleted. Neither are the volumes of an earlier
// namespace of the same name. Old copies of configuration and the files of containers count as the oldest.
//
// OverQuota never returns the newest volume, a volume with a pending request, or one whose node
// has not been reachable since the release.
func OverQuota(q *corev1.ResourceQuota, namespace *corev1.Namespace, volumes []*corev1.PersistentVolume) (oldest *corev1.PersistentVolume) {
	if namespace == nil {
		return nil
	}
	if len(q.Spec.Scopes) > 0 || q.Spec.ScopeSelector != nil { // no scope selects Troupe's volumes
		return nil
	}
	var used corev1.ResourceList
	// Add up the usage from newest to oldest, so the last match is the oldest. Each volume is compared only with the
	// limits that it counts against, so it is not removed for the excess of another StorageClass.
	for _, v := range keptVolumes(namespace, volumes) {
		usage := quota.Mask(usageOf(v), quota.ResourceNames(q.Spec.Hard))
		newest := len(used) == 0
		used = quota.Add(used, usage)
		fits, _ := quota.LessThanOrEqual(quota.Mask(used, quota.ResourceNames(usage)), q.Spec.Hard)
		s, _ := persistent.StatusOf(v) // keptVolumes has checked the error
		excess := !fits && !newest
		nodeWasReachable := !s.Trimmed.IsZero()
		if excess && nodeWasReachable && s.Job == nil && persistent.RequestOf(v) == nil {
			oldest = v
		}
	}
	return oldest
}

// keptVolumes returns the volumes that are kept for deleted PVCs of a namespace, newest first, and then the old
// copies of configuration and the files of containers, which no user has deleted and which can be many.
func keptVolumes(namespace *corev1.Namespace, volumes []*corev1.PersistentVolume) []*corev1.PersistentVolume {
	var data, byproducts []*corev1.PersistentVolume
	for _, v := range volumes {
		if !persistent.Ours(v) || v.DeletionTimestamp != nil || v.Spec.ClaimRef == nil || v.Spec.ClaimRef.Namespace != namespace.Name {
			continue
		}
		switch s, err := persistent.StatusOf(v); {
		case err != nil, KeptUntil(v, s).IsZero(), persistent.IsOfEarlierNamespace(v, s, namespace):
		case s.Kept.Reason == persistent.OldConfiguration, s.Kept.Reason == persistent.ContainerFiles:
			byproducts = append(byproducts, v)
		default:
			data = append(data, v)
		}
	}
	newestFirst := func(a, b *corev1.PersistentVolume) int {
		return cmp.Or(b.Status.LastPhaseTransitionTime.Compare(a.Status.LastPhaseTransitionTime.Time),
			b.CreationTimestamp.Compare(a.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
	}
	slices.SortFunc(data, newestFirst)
	slices.SortFunc(byproducts, newestFirst)
	return append(data, byproducts...)
}

// usageOf returns what v's PVC was charged by a ResourceQuota.
func usageOf(v *corev1.PersistentVolume) corev1.ResourceList {
	size, one := *v.Spec.Capacity.Storage(), *resource.NewQuantity(1, resource.DecimalSI)
	class := quotaPrefix(v.Spec.StorageClassName)
	return corev1.ResourceList{
		corev1.ResourceRequestsStorage:                   size,
		class + corev1.ResourceRequestsStorage:           size,
		corev1.ResourcePersistentVolumeClaims:            one,
		class + corev1.ResourcePersistentVolumeClaims:    one,
		"count/" + corev1.ResourcePersistentVolumeClaims: one,
	}
}
