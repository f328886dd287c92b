// Package podrefs finds the ConfigMaps and Secrets that a pod references.
package podrefs

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/api"
)

// SourcesOf returns the sorted keys of the ConfigMaps and Secrets in a pod's environment,
// volumes and imagePullSecrets.
func SourcesOf(p *corev1.Pod) []api.Key {
	var keys []api.Key
	add := func(resource string) podutil.Visitor {
		return func(name string) bool {
			keys = append(keys, api.Key{Resource: resource, Namespace: p.Namespace, Name: name})
			return true
		}
	}
	podutil.VisitPodConfigmapNames(p, add(api.ConfigMaps))
	podutil.VisitPodSecretNames(p, add(api.Secrets))
	slices.SortFunc(keys, api.Key.Compare)
	return slices.Compact(keys)
}
