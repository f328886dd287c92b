package proxy

import (
	"iter"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// This file decides which pods the control plane has given up. A worker node receives neither the pods nor the
// conditions of other nodes, so the decision uses only taints and EndpointSlices.

// lostNodes tracks the other nodes that are unreachable or deleted. Its methods read no clock and do no I/O.
type lostNodes struct {
	state    *state
	cni      bool                    // a plugin assigns the pods' addresses, and may ignore the pod CIDRs
	existing map[string]*corev1.Node // all other nodes
	lost     map[string]*lostNode
}

type lostNode struct {
	*corev1.Node
	endpoints map[netip.AddrPort]bool // those that it has had since it was lost, by podKey
}

// observe must be called before the changes are applied to the state. It reports whether they concern a lost node.
func (l *lostNodes) observe(changes []feed.ObjectChange) (concerned bool) {
	for _, c := range changes {
		switch {
		case c.Key.Resource == nodes && c.Key.Name != l.state.node:
			node, _ := c.Object.(*corev1.Node) // nil if it was deleted
			concerned = l.observeNode(c.Key.Name, node) || concerned
		case c.Key.Resource == endpointSlices && len(l.lost) > 0:
			if svc := l.state.services[l.state.owners[c.Key]]; svc != nil {
				concerned = l.recordEndpoints(svc) || concerned
			}
		}
	}
	return concerned
}

func (l *lostNodes) observeNode(name string, node *corev1.Node) (isLost bool) {
	if node == nil {
		node, isLost = l.existing[name]
		delete(l.existing, name)
	} else {
		l.existing[name] = node
		isLost = slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeUnreachable })
	}
	if !isLost {
		delete(l.lost, name)
	} else if l.lost[name] == nil {
		l.lost[name] = &lostNode{node, map[netip.AddrPort]bool{}}
	}
	return isLost
}

// recordEndpoints remembers a Service's endpoints on lost nodes, and reports whether it has any.
func (l *lostNodes) recordEndpoints(svc *service) (found bool) {
	for backend, e := range svc.backends() {
		if node := l.lost[ptr.Deref(e.NodeName, "")]; node != nil {
			node.endpoints[node.podKey(backend)] = true
			found = true
		}
	}
	return found
}

// givenUp returns the node of each backend that is on a lost node, and is terminating or no longer an endpoint.
func (l *lostNodes) givenUp(backends []netip.AddrPort) map[netip.AddrPort]*lostNode {
	active := map[netip.AddrPort]bool{} // has both forms of a podKey
	for _, svc := range l.state.services {
		l.recordEndpoints(svc)
		for backend, e := range svc.backends() {
			if !ptr.Deref(e.Conditions.Terminating, false) {
				active[backend] = true
				active[withoutPort(backend)] = true
			}
		}
	}
	result := map[netip.AddrPort]*lostNode{}
	for _, name := range slices.Sorted(maps.Keys(l.lost)) {
		node := l.lost[name]
		for _, backend := range backends {
			key := node.podKey(backend)
			// The CIDR also identifies the pods that were deleted before the node was lost, or before this agent started.
			inPodCIDR := !l.cni && key.Port() == 0 && clusternet.FamilyOf(key.Addr()).PodCIDR(node.Node).Contains(key.Addr())
			if (node.endpoints[key] || inPodCIDR) && !active[key] {
				result[backend] = node
			}
		}
	}
	return result
}

// forgetDeleted drops the deleted nodes that no EndpointSlice mentions.
func (l *lostNodes) forgetDeleted() {
	mentioned := map[string]bool{}
	for _, svc := range l.state.services {
		for _, e := range svc.backends() {
			mentioned[ptr.Deref(e.NodeName, "")] = true
		}
	}
	maps.DeleteFunc(l.lost, func(name string, _ *lostNode) bool { return l.existing[name] == nil && !mentioned[name] })
}

// probeTargets returns the addresses that must all be silent for a backend to count as dead. A NetworkPolicy can
// hide the pod, but not its node, whose kernel responds even without an agent.
func (l *lostNodes) probeTargets(backend netip.AddrPort, node *lostNode) []netip.AddrPort {
	agent, _ := netip.ParseAddrPort(api.AddressOf(node.Node)) // an invalid target never counts as silent
	host := node.podNetworkAddress()
	if l.cni {
		host = agent.Addr()
	}
	return []netip.AddrPort{backend, netip.AddrPortFrom(host, pathset.Port), netip.AddrPortFrom(host, agent.Port())}
}

func (n *lostNode) podNetworkAddress() netip.Addr {
	return pathset.Hop(clusternet.IPv4.PodCIDR(n.Node))
}

// podKey identifies a backend's pod: by its address alone, or also by its port if it is in the host's network.
func (n *lostNode) podKey(backend netip.AddrPort) netip.AddrPort {
	isBackend := func(a corev1.NodeAddress) bool { return a.Address == backend.Addr().String() }
	if backend.Addr() == n.podNetworkAddress() || slices.ContainsFunc(n.Status.Addresses, isBackend) {
		return backend
	}
	return withoutPort(backend)
}

func withoutPort(a netip.AddrPort) netip.AddrPort { return netip.AddrPortFrom(a.Addr(), 0) }

// backends yields each endpoint of the Service once for each port, or with port 0 if it has none.
func (v *service) backends() iter.Seq2[netip.AddrPort, discoveryv1.Endpoint] {
	return func(yield func(netip.AddrPort, discoveryv1.Endpoint) bool) {
		for _, slice := range v.slices {
			ports := slice.Ports
			if len(ports) == 0 {
				ports = []discoveryv1.EndpointPort{{}}
			}
			for _, e := range slice.Endpoints {
				for _, port := range ports {
					if !yield(netip.AddrPortFrom(endpointAddress(e), uint16(ptr.Deref(port.Port, 0))), e) {
						return
					}
				}
			}
		}
	}
}
