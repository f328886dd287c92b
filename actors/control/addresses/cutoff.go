package addresses

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A node that is cut off from the pod network reaches only its own pods, and no other node reaches those. An address
// therefore leaves it if that helps one of the Services behind the address, and harms none.

// cutOffReplan is the period of plans while a node is cut off, because most endpoints and routes trigger none.
const cutOffReplan = 5 * time.Second

// moveEffect is what it does to a Service when its address leaves a cut-off node. Of several, the greatest decides.
type moveEffect int

const (
	noEffect moveEffect = iota // it has no ready endpoint
	helps                      // the other nodes reach a ready endpoint
	harms                      // only the cut-off node does
)

// moveEffects returns the effect for each owner, or nil if no node is cut off.
func (c *controller) moveEffects(replica *journal.State, nodes []*corev1.Node) map[floating.Owner]moveEffect {
	cutOff := nodecheck.Unreachable{}
	for _, n := range nodes {
		cutOff.Observe(n.Name, n)
	}
	if len(cutOff) == 0 {
		return nil
	}
	effects := serviceEffects(replica, cutOff, c.lastEffects)
	effects[floating.API] = helps // it calls webhooks and aggregated APIs over the pod network
	for owner, services := range routedServices(replica) {
		for _, service := range services {
			effects[owner] = max(effects[owner], effects[service])
		}
	}
	return effects
}

// serviceEffects keeps the last effect of a Service without a ready endpoint, so that an update of its only pod does
// not move the address away.
func serviceEffects(replica *journal.State, cutOff nodecheck.Unreachable, last map[floating.Owner]moveEffect) map[floating.Owner]moveEffect {
	effects := map[floating.Owner]moveEffect{}
	for _, slice := range journal.MustList[*discoveryv1.EndpointSlice](replica, "") {
		service := floating.ServiceOwner(slice.Namespace, slice.Labels[discoveryv1.LabelServiceName])
		for _, e := range slice.Endpoints {
			if !ptr.Deref(e.Conditions.Ready, true) || len(e.Addresses) == 0 {
				continue
			}
			if address, err := netip.ParseAddr(e.Addresses[0]); err == nil && cutOff.Contains(address) {
				effects[service] = cmp.Or(effects[service], harms)
			} else {
				effects[service] = helps
			}
		}
	}
	for _, record := range replica.List("services", "") {
		service := floating.ServiceOwner(record.Key.Namespace, record.Key.Name)
		effects[service] = cmp.Or(effects[service], last[service])
	}
	return effects
}

// routedServices returns the Services behind the ingress and behind each Gateway.
func routedServices(replica *journal.State) map[floating.Owner][]floating.Owner {
	services := map[floating.Owner][]floating.Owner{}
	for _, ingress := range journal.MustList[*networkingv1.Ingress](replica, "") {
		for _, key := range ingressapi.ServiceKeys(ingress) {
			services[floating.Ingress] = append(services[floating.Ingress], floating.ServiceOwner(key.Namespace, key.Name))
		}
	}
	for _, record := range slices.Concat(replica.List(gatewayapi.HTTPRoutes, ""), replica.List(gatewayapi.GRPCRoutes, "")) {
		data, _ := json.Marshal(journal.MustDecode[*api.Custom](record).Object) // it was decoded from JSON
		route, err := gatewayapi.Decode[gatewayapi.RouteSpec](record.Key, data)
		if err != nil {
			continue // such a route serves nothing
		}
		for _, parent := range route.Spec.ParentRefs {
			key := api.Key{Resource: gatewayapi.Gateways, Namespace: cmp.Or(parent.Namespace, route.Namespace), Name: parent.Name}
			gateway := floating.GatewayRequest(key, "").Owner
			services[gateway] = append(services[gateway], backendsOf(route)...)
		}
	}
	return services
}

func backendsOf(route *gatewayapi.Route) (services []floating.Owner) {
	for _, rule := range route.Spec.Rules {
		for _, backend := range rule.BackendRefs {
			services = append(services, floating.ServiceOwner(cmp.Or(backend.Namespace, route.Namespace), backend.Name))
		}
	}
	return services
}

// moveEffect combines the effects of the group's owners.
func (g group) moveEffect(effects map[floating.Owner]moveEffect) (combined moveEffect) {
	for _, a := range g {
		combined = max(combined, effects[a.Owner])
	}
	return combined
}
