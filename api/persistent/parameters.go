package persistent

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
)

const (
	// ThinParameter of a StorageClass decides whether its volumes go without reserved space.
	ThinParameter = "thin"
	// ThinAnnotation of a PVC applies if its StorageClass does not set [ThinParameter].
	ThinAnnotation = "troupe.sh/thin"
	// DefaultSizeAnnotation of a PVC is the storage request that "troupe compose" set because the user chose none.
	DefaultSizeAnnotation = "compose.troupe.sh/default-size"
)

// ParametersFor returns [Status.Parameters] for a new volume.
func ParametersFor(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) map[string]string {
	parameters := map[string]string{}
	if claim.Annotations[ThinAnnotation] == "true" {
		parameters[ThinParameter] = "true"
	}
	maps.Copy(parameters, class.Parameters)
	return parameters
}
