package volumepolicy

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/persistent"
)

// Check validates the settings for built-in volumes on a StorageClass, PVC or pod.
func Check(object runtime.Object) (errs field.ErrorList) {
	switch o := object.(type) {
	case *storagev1.StorageClass:
		if o.Provisioner != persistent.Provisioner {
			return nil
		}
		_, errs = readOptions(o.Parameters, nil)
		if len(o.MountOptions) > 0 {
			errs = append(errs, field.Forbidden(field.NewPath("mountOptions"), "volumes of "+persistent.Provisioner+" are directories and support no mount options: remove them"))
		}
	case *corev1.PersistentVolumeClaim:
		_, errs = readOptions(nil, o.Annotations)
	case *corev1.PersistentVolume:
		if persistent.HostPathOf(o) != nil {
			_, errs = readOptions(nil, o.Annotations)
		}
	case *corev1.Pod:
		_, errs = persistent.HookOf(o)
	}
	return errs
}

// Largest is the maximum size of a volume: ext4's file size limit.
const Largest = 16<<40 - 4096

// Unfit returns why a built-in volume cannot satisfy c, or "" if it can.
func Unfit(c *corev1.PersistentVolumeClaim) string {
	switch s := c.Spec; {
	case s.VolumeMode != nil && *s.VolumeMode == corev1.PersistentVolumeBlock:
		return "spec.volumeMode: the StorageClass does not support Block; use a local PersistentVolume or a CSI driver"
	case s.DataSource != nil && isCloneOrSnapshot(s.DataSource.APIGroup, s.DataSource.Kind),
		s.DataSourceRef != nil && isCloneOrSnapshot(s.DataSourceRef.APIGroup, s.DataSourceRef.Kind):
		return `spec.dataSource: the StorageClass does not support clones or snapshots; use "troupe volume restore --of" to fill a PVC from another PVC's backup`
	case s.Selector != nil:
		return "spec.selector: no PersistentVolume has those labels, and a PVC with a selector is not provisioned dynamically; create the PersistentVolume, or remove the selector"
	case s.VolumeAttributesClassName != nil && *s.VolumeAttributesClassName != "":
		return "spec.volumeAttributesClassName: the StorageClass does not support volume attributes; remove the field"
	case s.Resources.Requests.Storage().CmpInt64(Largest) > 0:
		return "spec.resources.requests.storage: the StorageClass supports only sizes below 16Ti; request less"
	}
	return ""
}

// isCloneOrSnapshot reports whether a data source is one that the provisioner has to copy. Any other source belongs
// to a volume populator.
func isCloneOrSnapshot(apiGroup *string, kind string) bool {
	switch ptr.Deref(apiGroup, corev1.GroupName) {
	case corev1.GroupName:
		return kind == "PersistentVolumeClaim"
	case "snapshot.storage.k8s.io":
		return kind == "VolumeSnapshot"
	}
	return false
}
