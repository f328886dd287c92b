package persistent

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Check is what is wrong with what an object says to Troupe's own volumes.
func Check(object runtime.Object) (errs field.ErrorList) {
	switch o := object.(type) {
	case *storagev1.StorageClass:
		if o.Provisioner != Provisioner {
			return nil
		}
		if _, errs = readOptions(o.Parameters, nil); len(o.MountOptions) > 0 {
			errs = append(errs, field.Forbidden(field.NewPath("mountOptions"), "volumes of "+Provisioner+" are folders, which have none: leave them out"))
		}
	case *corev1.PersistentVolumeClaim:
		_, errs = readOptions(nil, o.Annotations)
	case *corev1.Pod:
		_, errs = HookOf(o)
	}
	return errs
}

// Largest is the size of the largest volume: that of a file in ext4.
const Largest = 16<<40 - 4096

// Unfit says why a claim can have no volume of ours; empty: it can.
func Unfit(c *corev1.PersistentVolumeClaim) string {
	switch s := c.Spec; {
	case s.VolumeMode != nil && *s.VolumeMode == corev1.PersistentVolumeBlock:
		return "spec.volumeMode: its class gives folders, not Block; use a local PersistentVolume or a CSI driver"
	case s.DataSource != nil || s.DataSourceRef != nil:
		return `spec.dataSource: its class has no clones or snapshots; "troupe volume restore --of" fills a claim from another's backup`
	case s.Selector != nil:
		return "spec.selector: no volume has those labels, and none is made for a selector; make one, or leave it out"
	case s.VolumeAttributesClassName != nil && *s.VolumeAttributesClassName != "":
		return "spec.volumeAttributesClassName: its class knows no attributes; leave it out"
	case s.Resources.Requests.Storage().CmpInt64(Largest) > 0:
		return "spec.resources.requests.storage: its class gives less than 16Ti; ask for less"
	}
	return ""
}
