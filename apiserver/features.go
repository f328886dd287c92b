package apiserver

import (
	"context"
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver/dockerannotations"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

// A cluster feature is a capability that older agents lack. Its first use is recorded in an annotation of the kube-system
// Namespace ([features.Holder]), and from then on every agent must support it.

// gateFeatures records the features that o requires of every agent, and rejects o if a node lacks one.
func (a admission) gateFeatures(ctx context.Context, req kadmission.Attributes, o api.Object) (err error) {
	switch o := o.(type) {
	case *corev1.Node:
		if liveness.HasTimeouts(o.Annotations) {
			err = a.enableFeature(ctx, req, features.NodeTimeouts)
		}
	case *apiextensionsv1.CustomResourceDefinition:
		if netattach.Enables(o) { // an older server would let tenants write the definitions
			err = a.enableFeature(ctx, req, features.NetworkAttachments)
		}
	case *corev1.Secret:
		if o.Namespace == metav1.NamespaceSystem && strings.HasPrefix(o.Name, persistent.RepositoryPrefix) && persistent.RepositoryStatusOf(o).ReadOnly {
			err = a.enableFeature(ctx, req, features.RepositoryOptions)
		}
	default:
		spec, _ := api.PodSpecOf(o)
		if spec != nil && spec.HostUsers != nil && !*spec.HostUsers {
			err = a.enableFeature(ctx, req, features.UserNamespaces)
		}
		if err == nil && spec != nil && len(spec.ResourceClaims) > 0 {
			err = a.enableFeature(ctx, req, features.DynamicResources)
		}
	}
	if err == nil && dockerannotations.Used(o) {
		err = a.enableFeature(ctx, req, features.DockerCompat)
	}
	if err == nil && stopsPod(req, o) { // an older node would keep it running, and an older leader would report a failure
		err = features.Check(a.store.Hub(), features.PodStop)
	}
	if _, unsupported := errors.AsType[*features.UnsupportedError](err); unsupported {
		return kadmission.NewForbidden(req, err)
	}
	return err
}

// enableFeature records that the cluster requires f. A dry run only checks that all nodes support it.
func (a admission) enableFeature(ctx context.Context, req kadmission.Attributes, f features.Feature) error {
	if req.IsDryRun() {
		_, err := features.Enable(a.store.Hub(), f) // returns the change without storing it
		return err
	}
	return a.store.EnableFeature(ctx, f)
}

// checkRequiredFeatures checks the features that a request adds to kube-system, also through a subresource.
// A client could otherwise stop agents by adding a feature that they lack.
func (a admission) checkRequiredFeatures(ctx context.Context, req kadmission.Attributes) error {
	stored, updated, ok := UpdatesSystemNamespace(req)
	if !ok {
		return nil
	}
	before, names := features.Parse(stored.Annotations[features.Annotation]), features.Parse(updated.Annotations[features.Annotation])
	if unknown := features.Unknown(names); len(unknown) > 0 {
		return kadmission.NewForbidden(req, fmt.Errorf("annotation %s: unknown features %q: leave this annotation unchanged", features.Annotation, unknown))
	}
	// A newer Kubernetes version restarts the servers, and cannot be undone.
	if version := kubeversion.Required(names); version > kubeversion.Required(before) && !a.isFromAdministrator(ctx, req) {
		return kadmission.NewForbidden(req, fmt.Errorf("annotation %s: only a cluster administrator can confirm Kubernetes %s: leave this annotation unchanged", features.Annotation, version))
	}
	for _, name := range names {
		if _, err := features.Enable(a.store.Hub(), features.Feature(name)); err != nil { // only checks; nothing is stored
			return kadmission.NewForbidden(req, err)
		}
	}
	return nil
}

func (a admission) isFromAdministrator(ctx context.Context, req kadmission.Attributes) bool {
	everything := authorizer.AttributesRecord{User: req.GetUserInfo(), ResourceRequest: true, Verb: "*", APIGroup: "*", Resource: "*"}
	decision, _, _ := a.authorizer.Authorize(ctx, everything) // an error is no permission
	return decision == authorizer.DecisionAllow
}
