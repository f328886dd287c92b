package view

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
)

// AllowedRequestsKey is the subject of a server's observation that RBAC allows an API request of a pod. That is no
// failure, so the key is not that of any object.
func AllowedRequestsKey(pod types.UID) api.Key {
	return api.Key{Resource: "allowedrequests", Name: string(pod)}
}

// MayUseAPI is false if no server knows an API request of p that RBAC allows.
func (v View) MayUseAPI(p *corev1.Pod) bool {
	return slices.ContainsFunc(v.ObservationsOn(v.ObservingNodes(api.KeyOf(p))...), func(n Observations) bool {
		return n.Incomplete || len(n.ByObject[AllowedRequestsKey(p.UID)]) > 0
	})
}
