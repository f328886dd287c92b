package reasons

import (
	"encoding/json"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress/gateway"
)

// This file checks Gateway API objects for "troupe why". The leader translates each Gateway of the built-in
// ingress into a ConfigMap ([gatewayapi.ConfigKey]), so a Gateway without one is taken to be another controller's.

// decodeGatewaySpec returns the zero Spec for an invalid object, which its actor reports.
func decodeGatewaySpec[Spec any](record *journal.Record) (spec Spec) {
	data, _ := json.Marshal(reconcile.Object(record).(*api.Custom).Object) // it was decoded from JSON
	if o, err := gatewayapi.Decode[Spec](record.Key, data); err == nil {
		return o.Spec
	}
	return spec
}

// routeSpec is zero unless o is a route.
func (t *routeChecker) routeSpec(o api.Object) gatewayapi.RouteSpec {
	if c, ok := o.(*api.Custom); ok && (c.Resource == gatewayapi.HTTPRoutes || c.Resource == gatewayapi.GRPCRoutes) {
		return parseOnce(t, api.KeyOf(o), decodeGatewaySpec[gatewayapi.RouteSpec])
	}
	return gatewayapi.RouteSpec{}
}

// routeParent is a route's parentRef, with the key of the Gateway that it names.
type routeParent struct {
	gatewayapi.ParentRef
	key api.Key
}

// parents returns the Gateways of a route that the user can read.
func (t *routeChecker) parents(o api.Object) (all []routeParent) {
	for _, ref := range t.routeSpec(o).ParentRefs {
		route := &gatewayapi.Route{Key: api.KeyOf(o)}
		route.Namespace = o.GetNamespace()
		if key, ok := gateway.ParentKey(route, ref); ok && t.viewer.CanRead(key) {
			all = append(all, routeParent{ref, key})
		}
	}
	return all
}

// listenerCertificates returns the certificates that a Gateway's listeners serve for hostnames, or for the listeners'
// own hostnames if hostnames is empty. It reads only the Secrets that the Gateway is permitted to use.
func (t *routeChecker) listenerCertificates(p routeParent, hostnames []string) (all []servedCertificate) {
	permitted := parseOnce(t, gatewayapi.ConfigKey(p.key), func(record *journal.Record) []gatewayapi.SecretName {
		summary, _ := gatewayapi.SummaryOf(reconcile.Object(record))
		return summary.Secrets
	})
	if len(hostnames) == 0 {
		hostnames = []string{""} // matches any listener
	}
	listeners := parseOnce(t, p.key, decodeGatewaySpec[gatewayapi.GatewaySpec]).Listeners
	for _, l := range listeners {
		otherSection := p.SectionName != "" && p.SectionName != l.Name
		otherPort := p.Port != 0 && p.Port != l.Port
		if l.Protocol != "HTTPS" || otherSection || otherPort {
			continue
		}
		var secrets []api.Key
		for _, ref := range l.TLS.CertificateRefs {
			if key, ok := ref.Secret(p.key.Namespace); ok && slices.Contains(permitted, gatewayapi.SecretName(key.Namespace+"/"+key.Name)) {
				secrets = append(secrets, key)
			}
		}
		for _, name := range hostnames {
			host, ok := gatewayapi.Intersect(l.Hostname, name)
			moreSpecific := func(other gatewayapi.Listener) bool {
				return other.Port == l.Port && gatewayapi.Covers(other.Hostname, host) && !gatewayapi.Covers(other.Hostname, l.Hostname)
			}
			if ok && !slices.ContainsFunc(listeners, moreSpecific) {
				all = append(all, t.selectCertificate(host, secrets)...)
			}
		}
	}
	return all
}

// unclaimedGateways returns a cause for each Gateway of another class that its controller has not accepted within
// a minute. It checks o itself or, if o is a route, its parents.
func (t *routeChecker) unclaimedGateways(o api.Object) (causes []*messages.Reason) {
	for _, p := range append(t.parents(o), routeParent{key: api.KeyOf(o)}) {
		g, ok := t.object(p.key).(*api.Custom)
		if !ok || p.key.Resource != gatewayapi.Gateways {
			continue
		}
		builtIn := t.exists(gatewayapi.ConfigKey(p.key))
		if builtIn || t.now.Sub(g.GetCreationTimestamp().Time) < time.Minute {
			continue
		}
		conditions, _, _ := unstructured.NestedSlice(g.Object, "status", "conditions")
		accepted := slices.ContainsFunc(conditions, func(c any) bool {
			fields, _ := c.(map[string]any)
			return fields["type"] == "Accepted" && fields["status"] == "True"
		})
		if !accepted {
			cause := why.Warn(why.Stuck("NotServed", "has not been accepted by the controller of its class: check that it runs, or use a GatewayClass with controllerName: %s", gatewayapi.Controller))
			cause.Resource, cause.Namespace, cause.Name = p.key.Resource, p.key.Namespace, p.key.Name
			if p.key == api.KeyOf(o) { // the output has already named o
				cause.Resource, cause.Namespace, cause.Name = "", "", "it"
			}
			causes = append(causes, cause)
		}
	}
	return causes
}
