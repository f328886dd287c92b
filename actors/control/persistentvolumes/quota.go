package persistentvolumes

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// enforceQuota deletes the oldest volume kept for a deleted PVC of this volume's namespace, if
// the kept volumes together exceed a ResourceQuota there. Every released volume runs this step,
// because a release does not wake the actors of the older volumes.
func (v *volume) enforceQuota() []command.Change {
	if volumepolicy.KeptUntil(v.pv, v.status).IsZero() { // this volume is not being kept for a deleted PVC
		return nil
	}
	for _, record := range v.hub.List(journal.Resource[*corev1.ResourceQuota](), v.pv.Spec.ClaimRef.Namespace) {
		volumes := journal.MustList[*corev1.PersistentVolume](v.hub, "")
		quota := journal.MustDecode[*corev1.ResourceQuota](record)
		if oldest := volumepolicy.OverQuota(quota, v.namespace(), volumes); oldest != nil {
			message := fmt.Sprintf("Removing volume %s of deleted PVC %s early: the volumes kept for deleted PVCs exceed this quota", oldest.Name, oldest.Spec.ClaimRef.Name)
			return []command.Change{
				command.BeginDelete(oldest, v.now),
				event(v.hub, quota, corev1.EventTypeWarning, "DeletedVolumeRemoved", message, v.now),
			}
		}
	}
	return nil
}
