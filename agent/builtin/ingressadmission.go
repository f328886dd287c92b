package builtin

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/core"

	nodeingress "github.com/troupe-sh/troupe/actors/node/ingress"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// ingressAdmission keeps one namespace from taking over another's hostnames. A host belongs to the namespace of the
// oldest Ingress that names it. A younger Ingress of another namespace only gets a warning, unless the host is a Compose
// project's. An older one that is edited to name the host would become its owner, so that edit is rejected.
func ingressAdmission(hub *journal.Hub, node nodeingress.Deps) apiserver.Admission {
	v := ingressValidator{ingressindex.New(hub)}
	hooks := apiserver.Admission{Check: protectGatewayConfig, Authorize: v.authorizeMiddleware, Validate: v.validate}
	if len(node.Settings.TrustedProxies) > 0 || len(node.TrustedServices) > 0 {
		hooks.Mutate = warnAboutAllowLists(hub) // Validate gets no custom resources
	}
	return hooks
}

type ingressValidator struct{ *ingressindex.Tracker }

// validate rejects an Ingress that would take a host or credentials from another namespace or exceed its
// namespace's limit, and warns about what the built-in ingress will not serve. It also applies [checkClaims].
func (v ingressValidator) validate(req kadmission.Attributes, o api.Object, found *apiserver.Findings) error {
	if canClaim(o) {
		var refusal error
		v.Read(func(state *journal.State, index *ingressapi.Index) { refusal = checkClaims(state, index, o, found.Can) })
		if refusal != nil {
			return kadmission.NewForbidden(req, refusal)
		}
	}
	ing, ok := o.(*networkingv1.Ingress)
	if !ok {
		return nil
	}
	// The oldest Ingress that names a host owns it, so the checks need a creation time.
	if ing.CreationTimestamp.IsZero() {
		ing.CreationTimestamp = metav1.Now()
	}
	ing.CreationTimestamp = ing.CreationTimestamp.Rfc3339Copy() // as it is stored

	var host string                 // a host that ing would take from another namespace
	var owner *networkingv1.Ingress // the current owner of host; nil if ing takes none
	var problems []ingress.Problem
	var refusal error
	v.Read(func(state *journal.State, index *ingressapi.Index) {
		if !index.Serves(ing) {
			return
		}
		if refusal = index.CheckLimit(ing); refusal == nil {
			host, owner = index.Takeover(ing)
			references := ingress.ReferenceCheck{Index: index, List: ingressindex.List(state), Can: found.Can}
			refusal = cmp.Or(checkGatewayHosts(state, index, ing), references.Ingress(ing))
			problems = slices.Concat(ingress.HostProblems(ing, index), ingress.AnnotationProblems(ing, index), ingress.PathProblems(ing))
		}
	})
	switch {
	case refusal != nil:
		return kadmission.NewForbidden(req, refusal)
	case owner == nil:
	case req.GetOperation() == kadmission.Create:
		// A new Ingress can count as the older one if both were created in the same second. Clients retry on this
		// status a second later, and the new Ingress is then the younger one.
		return apierrors.NewTooManyRequests(fmt.Sprintf("an Ingress in another namespace has only just claimed the host %s: try again", host), 1)
	default:
		return kadmission.NewForbidden(req, fmt.Errorf(
			"the host %s belongs to an Ingress in another namespace, and this older Ingress would take it over: choose another host, or have the owner share it with the annotation %s and create a new Ingress",
			host, ingressapi.ShareAnnotation))
	}
	for _, p := range problems {
		found.Warnings = append(found.Warnings, p.Message.In(ing.Namespace))
	}
	return nil
}

// middlewareOf returns the Middleware that req creates or updates, or nil.
func middlewareOf(req kadmission.Attributes) *ingressapi.Middleware {
	o, isCustom := req.GetObject().(*unstructured.Unstructured)
	if !isCustom {
		return nil
	}
	resource := req.GetResource().GroupResource().String()
	if !ingressapi.IsMiddleware(resource) {
		return nil
	}
	return ingressapi.DecodeMiddleware(&api.Custom{Unstructured: *o, Resource: resource})
}

// authorizeMiddleware applies [ingress.ReferenceCheck] to a created or updated Middleware. It ignores other objects.
func (v ingressValidator) authorizeMiddleware(req kadmission.Attributes, can apiserver.Permissions) error {
	m := middlewareOf(req)
	if m == nil {
		return nil
	}
	var refusal error
	v.Read(func(state *journal.State, index *ingressapi.Index) {
		references := ingress.ReferenceCheck{Index: index, List: ingressindex.List(state), Can: can}
		refusal = references.Middleware(m)
	})
	if refusal != nil {
		return kadmission.NewForbidden(req, refusal)
	}
	return nil
}

// protectGatewayConfig rejects a client's write to the ConfigMaps in kube-system into which the leader translates
// each Gateway and its routes for the nodes. Only their metadata may change. Until the leader reverts it, a forged
// one would route any hostname and send any Secret to the worker nodes, and a deleted one would interrupt the
// Gateway and release its address.
func protectGatewayConfig(req kadmission.Attributes) error {
	updated, _ := req.GetObject().(*core.ConfigMap)
	stored, _ := req.GetOldObject().(*core.ConfigMap)
	c := cmp.Or(updated, stored)
	if c == nil || !gatewayapi.IsConfig(api.Key{Resource: api.ConfigMaps, Namespace: req.GetNamespace(), Name: c.Name}) {
		return nil
	}
	isUpdate := updated != nil && stored != nil
	if isUpdate && maps.Equal(stored.Data, updated.Data) {
		return nil
	}
	return kadmission.NewForbidden(req, errors.New("this ConfigMap is generated from a Gateway: edit or delete the Gateway or its routes instead"))
}

// checkGatewayHosts returns an error if ing would take a hostname from a Gateway of another
// namespace. Hosts that an Ingress already claims for the namespace of ing,
// also by a wildcard or by sharing, are exempt.
func checkGatewayHosts(state *journal.State, index *ingressapi.Index, ing *networkingv1.Ingress) error {
	if !state.Any(gatewayapi.Gateways) {
		return nil
	}
	added := slices.DeleteFunc(ingressapi.Hosts(ing), func(host string) bool {
		return index.Owner(host) != nil && index.Allows(ing, host) ||
			slices.ContainsFunc(index.Claimants(host), func(other *networkingv1.Ingress) bool { return other.Namespace == ing.Namespace })
	})
	for _, r := range state.List(api.ConfigMaps, metav1.NamespaceSystem) {
		if !gatewayapi.IsConfig(r.Key) {
			continue
		}
		o := journal.DecodeOrSkip[api.Object](r) // the nodes do not serve an unreadable ConfigMap either
		gateway, _ := gatewayapi.SummaryOf(o)
		if i := slices.IndexFunc(added, gateway.Owns); i >= 0 && gateway.Namespace != ing.Namespace {
			return fmt.Errorf("the host %s overlaps with a hostname of a Gateway in another namespace: choose another host, or attach an HTTPRoute to that Gateway", added[i])
		}
	}
	return nil
}
