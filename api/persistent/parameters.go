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
	// ChosenThinAnnotation of a Compose project's PVC is "true" if the user has set x-troupe.thin. Its [ThinAnnotation]
	// does not show that, because a volume without a size has it too.
	ChosenThinAnnotation = "compose.troupe.sh/thin"
	// DefaultSizeAnnotation of a PVC is [DefaultSize] if "troupe compose" set the request because the user chose none.
	DefaultSizeAnnotation = "compose.troupe.sh/default-size"
	// DefaultSize is generous, because Docker's volumes have no limit and a thin volume reserves no space.
	DefaultSize = "100Gi"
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
