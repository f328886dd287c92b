package ingress

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
)

const nodes = "nodes"

// PodNetwork is what a [Plan] needs to know of the cluster's pod network.
type PodNetwork struct {
	clusternet.Mapping      // derives IPv6 pod addresses from IPv4 ones
	CNI                bool // a CNI plugin provides the network
}

// hostSet has the addresses that a CNI plugin has given the hosts in the pod ranges.
type hostSet struct {
	byNode map[string][]netip.Addr
	counts map[netip.Addr]int // how often each address occurs in byNode
}

// SetNetwork must be called before the plan sees an object. With CNI, it must then see the Nodes too.
func (p *Plan) SetNetwork(n PodNetwork) { p.network = n }

// observeNode recomputes all backends when a host's addresses change, which is rare.
func (p *Plan) observeNode(name string, o api.Object) {
	var current []netip.Addr
	if n, ok := o.(*corev1.Node); ok {
		current = ingressapi.NodeStatusOf(n).Addresses
	}
	s := p.hostAddresses
	if slices.Equal(s.byNode[name], current) {
		return
	}
	for _, addr := range s.byNode[name] {
		adjustCount(s.counts, addr, -1)
	}
	for _, addr := range current {
		adjustCount(s.counts, addr, 1)
	}
	s.byNode[name] = current
	if len(current) == 0 {
		delete(s.byNode, name)
	}
	for service := range p.backends {
		p.markBackends(service)
	}
}

// sourceFor returns the address from which the proxy must connect to pods of a family, so that
// NetworkPolicies recognize it. It is invalid if the kernel can choose, as on the built-in network.
func (p *Plan) sourceFor(f clusternet.Family) netip.Addr {
	if !p.network.CNI {
		return netip.Addr{}
	}
	if n, ok := p.lookup(api.Key{Resource: nodes, Name: p.node}).(*corev1.Node); ok {
		return ingressnet.ProxyAddressOf(f, n)
	}
	return netip.Addr{}
}

// sourceForHost returns the proxy's address in the pod network if addr is this node's own, as that of a hostNetwork
// pod is. Such a backend then sees the pod range, as it does from an ingress controller in a pod. Otherwise the result
// is invalid. That includes CNI plugins, whose rules would masquerade the connection.
func (p *Plan) sourceForHost(addr netip.Addr) netip.Addr {
	if !p.standard || p.network.CNI {
		return netip.Addr{}
	}
	n, ok := p.lookup(api.Key{Resource: nodes, Name: p.node}).(*corev1.Node)
	if !ok || !slices.Contains(n.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: addr.String()}) {
		return netip.Addr{}
	}
	return ingressnet.ProxyAddressOf(clusternet.FamilyOf(addr), n)
}

// familyOf returns the one family in which the proxy reaches a Service's endpoints, so that no pod is
// listed twice. That is the primary family, which never changes, unless only the other family has
// manually managed endpoints.
func (p *Plan) familyOf(service api.Key) clusternet.Family {
	svc, ok := p.lookup(service).(*corev1.Service)
	if !ok {
		return clusternet.IPv4
	}
	families := clusternet.ServiceFamilies(svc) // the primary family comes first
	hasPrimaryEndpoints := func(key api.Key) bool {
		slice, ok := p.lookup(key).(*discoveryv1.EndpointSlice)
		return ok && isOfFamily(slice, families[0]) && len(slice.Endpoints) > 0
	}
	if len(families) == 1 || len(svc.Spec.Selector) > 0 || slices.ContainsFunc(p.slices[service], hasPrimaryEndpoints) {
		return families[0]
	}
	return families[1]
}

func isOfFamily(slice *discoveryv1.EndpointSlice, f clusternet.Family) bool {
	return (slice.AddressType == discoveryv1.AddressTypeIPv6) == (f == clusternet.IPv6)
}
