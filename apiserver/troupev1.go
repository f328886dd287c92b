package apiserver

import (
	"fmt"
	"slices"

	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	"k8s.io/apimachinery/pkg/runtime"
	kadmission "k8s.io/apiserver/pkg/admission"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/troupev1"
)

// withoutProtobuf makes a client that prefers protobuf fall back to JSON.
type withoutProtobuf struct{ runtime.NegotiatedSerializer }

// SupportedMediaTypes implements [runtime.NegotiatedSerializer].
func (s withoutProtobuf) SupportedMediaTypes() []runtime.SerializerInfo {
	return slices.DeleteFunc(slices.Clone(s.NegotiatedSerializer.SupportedMediaTypes()), func(i runtime.SerializerInfo) bool {
		return i.MediaType == runtime.ContentTypeProtobuf
	})
}

// protectTroupeGroup rejects a CRD that the built-in group would hide. A CRD that is hidden
// already can be updated, so that it can move to another version or be deleted.
func protectTroupeGroup(req kadmission.Attributes) error {
	hidden := func(o runtime.Object) bool {
		crd, _ := o.(*apiextensions.CustomResourceDefinition)
		return crd != nil && crd.Spec.Group == troupev1.Group &&
			(api.KindFor(crd.Name) != nil || apiextensions.HasServedCRDVersion(crd, troupev1.GroupVersion.Version))
	}
	if hidden(req.GetObject()) && !hidden(req.GetOldObject()) {
		return kadmission.NewForbidden(req, fmt.Errorf("%s and its resources are built in: use a group in a domain that you control", troupev1.GroupVersion))
	}
	return nil
}
