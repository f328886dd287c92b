// Package podrefs finds the objects that a pod references.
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

// CollectionsOf returns keys without names for the sources that a pod does not name one by one: the cluster's
// ClusterTrustBundles and its namespace's PodCertificateRequests, if its volumes need them.
func CollectionsOf(p *corev1.Pod) (keys []api.Key) {
	if Projects(p, func(s corev1.VolumeProjection) bool { return s.ClusterTrustBundle != nil }) {
		keys = append(keys, api.Key{Resource: api.ClusterTrustBundles})
	}
	if Projects(p, func(s corev1.VolumeProjection) bool { return s.PodCertificate != nil }) {
		keys = append(keys, api.Key{Resource: api.PodCertificateRequests, Namespace: p.Namespace})
	}
	return keys
}

// Projects reports whether a source of one of the pod's projected volumes matches.
func Projects(p *corev1.Pod, matches func(corev1.VolumeProjection) bool) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, matches)
	})
}
