package volumepolicy

import (
	"strconv"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
)

// MayStayThin reports whether a user or an administrator has asked for a PVC's thin volume, and has thereby accepted
// that a full disk can lose its unsynced writes. class can be nil.
func MayStayThin(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) bool {
	if !composelabels.IsManaged(claim) || claim.Annotations[persistent.ChosenThinAnnotation] == "true" {
		return true
	}
	if class == nil {
		return false
	}
	thin, _ := strconv.ParseBool(class.Parameters[persistent.ThinParameter]) // false if unset
	return thin
}
