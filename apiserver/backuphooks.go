package apiserver

import (
	"context"
	"fmt"

	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api/persistent"
)

// authorizeBackupHooks requires permission to create pods/exec for a request that adds a backup
// hook to an existing pod, because the hook runs a command in that pod. Creating a pod needs no
// such permission: its creator chooses the pod's commands anyway.
func (a admission) authorizeBackupHooks(ctx context.Context, req kadmission.Attributes) error {
	adds := false
	switch o := req.GetObject().(type) {
	case *core.Pod: // includes pods/status, which can change annotations
		old, _ := req.GetOldObject().(*core.Pod)
		adds = req.GetOperation() == kadmission.Update && old != nil && persistent.AddsHookCommand(old.Annotations, o.Annotations)
	case *core.Binding: // its annotations are copied to the pod
		adds = persistent.HasHookAnnotation(o.Annotations)
	}
	if !adds {
		return nil
	}
	decision, _, _ := a.authorizer.Authorize(ctx, authorizer.AttributesRecord{ // an error is no permission
		User: req.GetUserInfo(), ResourceRequest: true, Verb: "create", APIVersion: "v1",
		Resource: "pods", Subresource: "exec", Namespace: req.GetNamespace(), Name: req.GetName(),
	})
	if decision == authorizer.DecisionAllow {
		return nil
	}
	return kadmission.NewForbidden(req, fmt.Errorf("a backup hook runs a command in the pod, and user %q cannot create pods/exec: get that permission, or set the annotation when the pod is created", userName(req.GetUserInfo())))
}
