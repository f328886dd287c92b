package actors

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podsecurity"
	"github.com/troupe-sh/troupe/api/strategy"
)

// preparePod is the admission of a control tree without an API server. It validates the pod and
// applies its namespace's Pod Security level.
func preparePod(namespace *corev1.Namespace, pod *corev1.Pod) (api.Object, error) {
	prepared, err := strategy.Prepare(pod)
	if err == nil && namespace != nil {
		err = podsecurity.MayCreate(namespace, prepared.(*corev1.Pod))
	}
	return prepared, err
}
