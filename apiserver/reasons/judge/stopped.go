package judge

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// IsStopped reports whether o is a pod that is stopped in place, or has only such pods.
func IsStopped(v view.View, o api.Object) bool {
	if o == nil || o.GetDeletionTimestamp() != nil {
		return false
	}
	found := false
	for _, p := range podsOf(v, o) {
		if api.Ended(p.Status.Phase) {
			continue
		}
		if p.DeletionTimestamp != nil || !slices.ContainsFunc(p.Status.ContainerStatuses, dockercompat.IsContainerStopped) {
			return false
		}
		found = true
	}
	return found
}

func podsOf(v view.View, o api.Object) []*corev1.Pod {
	if svc, ok := o.(*corev1.Service); ok {
		return graph.EndpointPods(v, svc)
	}
	return graph.Pods(v, o)
}
