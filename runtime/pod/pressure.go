package pod

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Relieve restarts a pod's running containers in place, because the node is low on a resource that they hold. The
// eviction actor sends it to the pods actor, and it is passed down to the container workers.
type Relieve struct {
	UID      types.UID
	Resource corev1.ResourceName
}
