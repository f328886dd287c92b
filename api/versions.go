package api

import (
	"slices"

	authenticationv1 "k8s.io/api/authentication/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	eventsv1 "k8s.io/api/events/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apiregistration "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/troupe-sh/troupe/api/troupev1"
)

// APIServices is the resource of the objects that say who serves a version of a group.
const APIServices = "apiservices.apiregistration.k8s.io"

// precedence is Kubernetes' order of its groups: where two have a resource of the same
// name, clients that name no group mean that of the first.
var precedence = []string{
	"", "apps", "events.k8s.io", "authentication.k8s.io", "authorization.k8s.io", "autoscaling", "batch", "certificates.k8s.io",
	"networking.k8s.io", "policy", "rbac.authorization.k8s.io", "storage.k8s.io", "apiextensions.k8s.io", "admissionregistration.k8s.io",
	"scheduling.k8s.io", "coordination.k8s.io", "node.k8s.io", "discovery.k8s.io", "resource.k8s.io", "flowcontrol.apiserver.k8s.io",
}

// The priorities of built-in versions, as in an APIService. Groups of others mostly have
// some thousands.
const (
	firstGroup      = 18000
	VersionPriority = 15 // of all: those of a group are in the order of their names
)

// GroupPriority is that of a built-in group; 0 if it is none.
func GroupPriority(group string) int {
	if group == apiregistration.GroupName {
		return firstGroup + 2001 // before all that an APIService can ask for
	}
	if group == troupev1.Group {
		return 900 // after CRDs, which have 1000, so that a new kind takes no resource name from them
	}
	if i := slices.Index(precedence, group); i >= 0 {
		return firstGroup - 100*i
	}
	return 0
}

// Versions are the versions of groups that Troupe serves itself, those of
// [Kinds] and of what is not stored, the core group's first.
func Versions() []schema.GroupVersion {
	all := []schema.GroupVersion{authenticationv1.SchemeGroupVersion, authorizationv1.SchemeGroupVersion, autoscalingv1.SchemeGroupVersion, eventsv1.SchemeGroupVersion}
	for _, k := range kinds {
		if gv := k.GroupVersion(); !slices.Contains(all, gv) {
			all = append(all, gv)
		}
	}
	slices.SortStableFunc(all, func(a, b schema.GroupVersion) int { return GroupPriority(b.Group) - GroupPriority(a.Group) })
	return all
}
