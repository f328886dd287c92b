package apiserver

import (
	"slices"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/selection"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/deviceclaims"
)

// isDeviceRequest reports whether a node needs a request for dynamic resource allocation. It reads the ResourceClaims of
// its pods, and deletes its own ResourceSlices when their driver is gone.
func isDeviceRequest(hub *journal.Hub, node string, a authorizer.Attributes) bool {
	resource := schema.GroupResource{Group: a.GetAPIGroup(), Resource: a.GetResource()}.String()
	switch a.GetVerb() + " " + resource + "/" + a.GetSubresource() {
	case "get " + deviceclaims.Claims + "/":
		users := hub.Index(deviceclaims.ClaimTerm(a.GetNamespace()+"/"+a.GetName()), "pods")
		return slices.ContainsFunc(users, func(pod *journal.Record) bool { return slices.Contains(pod.Index, api.OnNode(node)) })
	case "deletecollection " + deviceclaims.Slices + "/":
		requirements, err := a.GetFieldSelector()
		ownSlices := fields.Requirement{Field: resourcev1.ResourceSliceSelectorNodeName, Operator: selection.Equals, Value: node}
		return err == nil && slices.Contains(requirements, ownSlices)
	}
	return false
}
