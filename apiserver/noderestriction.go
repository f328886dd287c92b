package apiserver

import (
	"context"
	"slices"

	authenticationv1 "k8s.io/api/authentication/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/kubernetes/pkg/apis/certificates"
	"k8s.io/kubernetes/pkg/auth/nodeidentifier"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
)

// These checks restrict what a node's identity can do, like Kubernetes' Node authorizer and NodeRestriction plugin.

// restrictNodeTokenRequest rejects a node's TokenRequest unless [rights.Token] allows it.
func (a admission) restrictNodeTokenRequest(ctx context.Context, req kadmission.Attributes) error {
	node, isNode := nodeidentifier.NewDefaultNodeIdentifier().NodeIdentity(req.GetUserInfo())
	if !isNode || req.GetResource().Resource != "serviceaccounts" || req.GetSubresource() != "token" {
		return nil
	}
	tokenRequest := &authenticationv1.TokenRequest{}
	if err := kubescheme.Scheme.Convert(req.GetObject(), tokenRequest, nil); err != nil {
		return apierrors.NewInternalError(err)
	}
	state, err := a.store.State(ctx)
	if err != nil {
		return err
	}
	if why := rights.Token(state, node, req.GetNamespace(), tokenRequest.Spec, a.audiences); why != nil {
		return kadmission.NewForbidden(req, why)
	}
	return nil
}

// restrictNodeCertificateRequest rejects a node's new PodCertificateRequest unless [rights.CertificateRequest] allows it.
func (a admission) restrictNodeCertificateRequest(ctx context.Context, req kadmission.Attributes, o api.Object) error {
	request, isRequest := o.(*certificatesv1.PodCertificateRequest)
	if !isRequest || req.GetOperation() != kadmission.Create {
		return nil
	}
	node, isNode := nodeidentifier.NewDefaultNodeIdentifier().NodeIdentity(req.GetUserInfo())
	if !isNode {
		return nil
	}
	state, err := a.store.State(ctx)
	if err != nil {
		return err
	}
	if why := rights.CertificateRequest(state, node, request); why != nil {
		return kadmission.NewForbidden(req, why)
	}
	return nil
}

// isMounterRequest reports whether a is a request that a registered node needs for its pods' volumes or devices.
func (s *Server) isMounterRequest(a authorizer.Attributes) bool {
	node, isNode := nodeidentifier.NewDefaultNodeIdentifier().NodeIdentity(a.GetUser())
	hub := s.config.Store.Hub()
	if !isNode {
		return false
	}
	// A certificate from a CertificateSigningRequest can have a node's name, but not its machine ID.
	if err := rights.Known(hub, pki.Identity{Node: node, Machine: a.GetUser().GetUID()}); err != nil {
		return false
	}
	if isDeviceRequest(hub, node, a) {
		return true
	}
	resource := schema.GroupResource{Group: a.GetAPIGroup(), Resource: a.GetResource()}.String()
	return rights.Mounts(hub, node, a.GetVerb(), api.Key{Resource: resource, Namespace: a.GetNamespace(), Name: a.GetName()}, a.GetSubresource())
}

// restrictNodeWrites limits a node's writes to Nodes, CSINodes and PVCs to the changes that [rights.Mounted] allows.
func restrictNodeWrites(req kadmission.Attributes) error {
	node, isNode := nodeidentifier.NewDefaultNodeIdentifier().NodeIdentity(req.GetUserInfo())
	resource := req.GetResource().GroupResource().String()
	restrictedUser := isNode && !slices.Contains(req.GetUserInfo().GetGroups(), pki.MastersGroup)
	if !restrictedUser || !slices.Contains([]string{"nodes", api.CSINodes, api.Claims}, resource) {
		return nil
	}
	var old api.Object
	updated := api.KindFor(resource).New()
	err := kubescheme.Scheme.Convert(req.GetObject(), updated, nil)
	if err == nil && req.GetOldObject() != nil {
		old = api.KindFor(resource).New()
		err = kubescheme.Scheme.Convert(req.GetOldObject(), old, nil)
	}
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	if why := rights.Mounted(node, old, updated); why != nil {
		return kadmission.NewForbidden(req, why)
	}
	return nil
}

// rejectNodeIdentityCSR rejects a CertificateSigningRequest with a node's identity URI, because the certificate's holder
// could impersonate that node.
func rejectNodeIdentityCSR(req kadmission.Attributes) error {
	r, ok := req.GetObject().(*certificates.CertificateSigningRequest)
	if !ok {
		return nil
	}
	csr, err := certificates.ParseCSR(r.Spec.Request)
	if err != nil {
		return nil //nolint:nilerr // Kubernetes' own validation rejects the request
	}
	for _, u := range csr.URIs {
		if pki.Names(u) {
			return apierrors.NewInvalid(certificates.Kind("CertificateSigningRequest"), r.Name, field.ErrorList{
				field.Forbidden(field.NewPath("spec", "request"), "the URI "+u.String()+" identifies a node, and nodes get their certificates when they join: remove it"),
			})
		}
	}
	return nil
}
