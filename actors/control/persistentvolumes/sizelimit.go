package persistentvolumes

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Whether a size is enforced is decided for each new disk, and is stored only on the disk's node. A move, a restore
// or an import therefore converts a volume.

// unlimitedIn reports whether a new disk gets no size limit, given the policies of its PVC's namespace.
func unlimitedIn(hub *journal.Hub, namespace string, s volumepolicy.Sizing) bool {
	s.Quotas = journal.MustList[*corev1.ResourceQuota](hub, namespace)
	s.LimitRanges = journal.MustList[*corev1.LimitRange](hub, namespace)
	return s.Unlimited()
}

// unlimited reports whether the volume's next disk gets no size limit.
func (v *volume) unlimited() bool {
	spec := v.pv.Spec
	if spec.ClaimRef == nil {
		return false
	}
	annotations := v.status.Annotations // a restore or an import can begin before the PVC is bound
	if v.claim != nil {
		annotations = v.claim.Annotations
	}
	return unlimitedIn(v.hub, spec.ClaimRef.Namespace, volumepolicy.Sizing{
		Size: *spec.Capacity.Storage(), Thin: v.options.Thin, Class: spec.StorageClassName, Annotations: annotations,
	})
}

// lacksSizeLimit reports whether the current disk was created without a size limit that now applies.
func (v *volume) lacksSizeLimit() bool {
	measurement := v.taskByKind[measuring]
	if measurement == nil || measurement.key != v.status.Disk {
		return false
	}
	disk, _ := measurement.result.(*messages.Disk)
	return disk.GetUnlimited() && !v.unlimited()
}
