package gateways

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress/gateway"
)

// Explain implements [reconcile.Explainer].
func (s *state) Explain(about api.Key, _ time.Time) *messages.Reason {
	replica := s.hub.Snapshot()
	v := buildView(replica, storedConfigs(replica), s.ingresses, s.view)
	o := v.byKey[about]
	if o == nil {
		return nil
	}
	if r := reconcile.Leaving(replica, reconcile.Object(o.record)); r != nil { // finalizers or dependents block its deletion
		return r
	}
	if o.err != nil {
		return why.Stuck(catalog.InvalidSpec, "is ignored because it does not follow the Gateway API schema: %v", phrase.Plain(o.err))
	}
	var stuck, pending []phrase.Text
	var code string // of the first problem in stuck
	for _, c := range v.result.Problems[about] {
		if c.Reason == gateway.Pending {
			pending = append(pending, c.Message)
		} else {
			stuck = append(stuck, c.Message)
			code = cmp.Or(code, c.Reason)
		}
	}
	certificates := v.awaitedCertificates(replica, o)
	if len(stuck) > 0 {
		listed := stuck[:min(len(stuck), reconcile.Named)] // Named is the most items that an explanation lists
		return why.For(why.Stuck(code, "has a problem: %s", phrase.Join(listed, "; ")), certificates...)
	}
	if len(pending) > 0 {
		return why.Waiting(catalog.ProxyPending, "is not served yet: %s", pending[0])
	}
	if len(certificates) > 0 {
		return why.For(why.Waiting(catalog.CertificatePending, "is served, and is waiting for a certificate"), certificates...)
	}
	switch decoded := o.decoded.(type) {
	case *gatewayapi.Class:
		if decoded.Spec.ControllerName != gatewayapi.Controller {
			return why.Done("belongs to the controller %s", decoded.Spec.ControllerName)
		}
		return why.Done("is accepted")
	case *gatewayapi.Gateway:
		return v.explainGateway(decoded)
	case *gatewayapi.Route:
		return s.explainRoute(v, decoded)
	}
	return nil
}

func (v *view) explainGateway(g *gatewayapi.Gateway) *messages.Reason {
	status, ours := v.result.Gateways[g.Key]
	switch {
	case v.class(g) == nil:
		return why.Stuck(catalog.ClassNotFound, "has no controller: the GatewayClass %s does not exist; for the built-in ingress, create it with controllerName: %s", g.Spec.GatewayClassName, gatewayapi.Controller)
	case !ours:
		return why.Done("belongs to the controller of the GatewayClass %s", g.Spec.GatewayClassName)
	case len(status.Addresses) == 1:
		return why.Done("is served at %s", status.Addresses[0].Value)
	case len(status.Addresses) == 2 && v.result.Configs[g.Key].Summary.Address6.IsValid(): // a floating address in each IP family
		return why.Done("is served at %s and %s", status.Addresses[0].Value, status.Addresses[1].Value)
	}
	return why.Done("is served at the nodes' addresses")
}

func (s *state) explainRoute(v *view, r *gatewayapi.Route) *messages.Reason {
	if len(r.Spec.ParentRefs) == 0 {
		return why.Stuck(catalog.NoParent, "is not attached to a Gateway: set spec.parentRefs")
	}
	var causes []*messages.Reason
	for _, ref := range r.Spec.ParentRefs {
		key, isGateway := gateway.ParentKey(r, ref)
		if !isGateway {
			continue
		}
		parent := v.byKey[key]
		if parent == nil || parent.err != nil {
			return why.Stuck(catalog.ParentNotFound, "is not attached: the Gateway %s/%s does not exist", key.Namespace, key.Name)
		}
		if len(v.result.Problems[key]) > 0 || v.class(parent.decoded.(*gatewayapi.Gateway)) == nil {
			causes = append(causes, why.Object(key))
		}
	}
	status, ours := v.result.Routes[r.Key]
	for _, service := range status.Services {
		svc := journal.MustLookup[*corev1.Service](s.hub, service)
		wakesOnDemand := svc != nil && sleep.WakesOnConnection(svc) // scaled to zero, so it needs no endpoint
		if !wakesOnDemand && !s.hasReadyEndpoint(service) {
			causes = append(causes, why.Object(service))
		}
	}
	switch {
	case len(causes) > 0:
		return why.For(why.Waiting(catalog.BackendNotReady, "is waiting for a Gateway, or for a ready endpoint of a backend"), causes[:min(len(causes), reconcile.Named)]...)
	case !ours:
		return why.Done("belongs to the controller of its parents")
	}
	return why.Done("is served by %s", why.Count(len(status.Parents), "Gateway"))
}

func (s *state) hasReadyEndpoint(service api.Key) bool {
	for _, record := range s.hub.List(journal.Resource[*discoveryv1.EndpointSlice](), service.Namespace) {
		slice := journal.MustDecode[*discoveryv1.EndpointSlice](record)
		if slice.Labels[discoveryv1.LabelServiceName] == service.Name &&
			slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool { return ptr.Deref(e.Conditions.Ready, true) }) {
			return true
		}
	}
	return false
}
