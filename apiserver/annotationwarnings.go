package apiserver

import (
	"context"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/annotations"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// warnAboutAnnotations warns a user about misspelled, misplaced and invalid annotations. Controllers only
// copy them, and get no warning. o is the request's object if that is of a built-in kind.
func warnAboutAnnotations(ctx context.Context, req kadmission.Attributes, o api.Object) {
	if custom, ok := req.GetObject().(*unstructured.Unstructured); ok {
		o = custom
	}
	if o == nil || req.GetSubresource() != "" || strings.HasPrefix(userName(req.GetUserInfo()), "system:serviceaccount:kube-system:") {
		return
	}
	_, isPod := o.(*corev1.Pod)
	editsPod := isPod && req.GetOperation() == kadmission.Update
	if !editsPod && annotations.Inherited(o) { // copied from the object's controller
		return
	}
	for _, f := range annotations.Check(o) {
		warning.AddWarning(ctx, "", "the "+f.Subject+" "+f.Text)
	}
	if _, isNamespace := o.(*corev1.Namespace); isNamespace {
		if text := policyset.ExemptWarning(o); text != "" {
			warning.AddWarning(ctx, "", text)
		}
	}
}
