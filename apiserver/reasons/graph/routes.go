package graph

import (
	"cmp"
	"encoding/json"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress/gateway"
)

const maxBackends = 20 // of one Ingress or route

// Routes are the resources that route requests to Services.
var Routes = []string{ingressapi.Ingresses, gatewayapi.HTTPRoutes, gatewayapi.GRPCRoutes}

// Backend is a Service port to which an Ingress or a route sends requests.
type Backend struct {
	From, Service api.Key
	Port          networkingv1.ServiceBackendPort
}

// Backends returns the first backends of an Ingress or a route.
func Backends(v view.View, o api.Object) []Backend {
	all := allBackends(v, o)
	return all[:min(len(all), maxBackends)]
}

func allBackends(v view.View, o api.Object) (all []Backend) {
	seen := map[Backend]bool{}
	add := func(namespace, name string, port networkingv1.ServiceBackendPort) {
		b := Backend{api.KeyOf(o), api.Key{Resource: "services", Namespace: namespace, Name: name}, port}
		if !seen[b] {
			seen[b] = true
			all = append(all, b)
		}
	}
	if ing, ok := o.(*networkingv1.Ingress); ok {
		for _, b := range ingressapi.Backends(ing) {
			if b.Service != nil {
				add(ing.Namespace, b.Service.Name, b.Service.Port)
			}
		}
	}
	for _, r := range RouteSpec(v, o).Rules {
		for _, b := range r.BackendRefs {
			if b.Is("", "Service") && (b.Weight == nil || *b.Weight > 0) {
				add(cmp.Or(b.Namespace, o.GetNamespace()), b.Name, networkingv1.ServiceBackendPort{Number: b.Port})
			}
		}
	}
	return all
}

// Paths returns the first paths that an Ingress or a route sends to a Service.
func Paths(v view.View, o api.Object, service api.Key) (paths []string) {
	add := func(namespace, name, path string) {
		isNew := path != "" && len(paths) < maxBackends && !slices.Contains(paths, path)
		if isNew && namespace == service.Namespace && name == service.Name {
			paths = append(paths, path)
		}
	}
	if ing, ok := o.(*networkingv1.Ingress); ok {
		for _, r := range ing.Spec.Rules {
			for _, p := range cmp.Or(r.HTTP, &networkingv1.HTTPIngressRuleValue{}).Paths {
				if p.Backend.Service != nil {
					add(ing.Namespace, p.Backend.Service.Name, p.Path)
				}
			}
		}
	}
	for _, r := range RouteSpec(v, o).Rules {
		for _, b := range r.BackendRefs {
			for _, m := range r.Matches {
				add(cmp.Or(b.Namespace, o.GetNamespace()), b.Name, m.Path.Value)
			}
		}
	}
	return paths
}

// BackendsIn returns the backends of a namespace's Ingresses and routes, by Service. Rules share the
// result, so v must not be [view.View.Public].
func BackendsIn(v view.View, namespace string) map[api.Key][]Backend {
	type backendsIn string
	v = v.Optional()
	return view.Once(v, backendsIn(namespace), func() map[api.Key][]Backend {
		byService := map[api.Key][]Backend{}
		for _, resource := range Routes {
			for _, o := range view.All[api.Object](v, resource, namespace) {
				for _, b := range allBackends(v, o) {
					byService[b.Service] = append(byService[b.Service], b)
				}
			}
		}
		return byService
	})
}

// Listeners returns the listeners of a Gateway.
func Listeners(v view.View, key api.Key) []gatewayapi.Listener {
	return view.Parsed(v, key, decodeGatewaySpec[gatewayapi.GatewaySpec]).Listeners
}

// decodeGatewaySpec returns the zero Spec for an invalid object, which its actor reports.
func decodeGatewaySpec[Spec any](record *journal.Record) (spec Spec) {
	data, _ := json.Marshal(journal.MustDecode[*api.Custom](record).Object) // it was decoded from JSON
	if o, err := gatewayapi.Decode[Spec](record.Key, data); err == nil {
		return o.Spec
	}
	return spec
}

// RouteSpec is zero unless o is a route.
func RouteSpec(v view.View, o api.Object) gatewayapi.RouteSpec {
	if c, ok := o.(*api.Custom); ok && (c.Resource == gatewayapi.HTTPRoutes || c.Resource == gatewayapi.GRPCRoutes) {
		return view.Parsed(v, api.KeyOf(o), decodeGatewaySpec[gatewayapi.RouteSpec])
	}
	return gatewayapi.RouteSpec{}
}

// Parent is a route's parentRef, with the key of the Gateway that it names.
type Parent struct {
	gatewayapi.ParentRef
	Key api.Key
}

// Parents returns the Gateways of a route that the user can read.
func Parents(v view.View, o api.Object) (all []Parent) {
	for _, ref := range RouteSpec(v, o).ParentRefs {
		route := &gatewayapi.Route{Key: api.KeyOf(o)}
		route.Namespace = o.GetNamespace()
		if key, ok := gateway.ParentKey(route, ref); ok && v.Optional().Need(key) {
			all = append(all, Parent{ref, key})
		}
	}
	return all
}
