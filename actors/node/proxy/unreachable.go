package proxy

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/cluster/feed"
)

// trackUnreachable records which other nodes are cut off from the pod network. A change affects all Services.
func (s *state) trackUnreachable(changes []feed.ObjectChange, touched map[string]bool) {
	for _, c := range changes {
		if c.Key.Resource != nodes || c.Key.Name == s.node {
			continue
		}
		node, _ := c.Object.(*corev1.Node) // nil if it was deleted
		if s.unreachable.Observe(c.Key.Name, node) {
			for name := range s.services {
				touched[name] = true
			}
		}
	}
}

// withoutUnreachable returns a Service's EndpointSlices without the unreachable endpoints, except where that would
// leave a port without a ready endpoint.
func (s *state) withoutUnreachable(all []*discoveryv1.EndpointSlice) []*discoveryv1.EndpointSlice {
	if len(s.unreachable) == 0 {
		return all
	}
	type port struct {
		family discoveryv1.AddressType
		name   string
	}
	isUsable := func(e discoveryv1.Endpoint) bool { return ptr.Deref(e.Conditions.Ready, true) && !s.isUnreachable(e) }
	served := map[port]bool{}
	for _, slice := range all {
		if slices.ContainsFunc(slice.Endpoints, isUsable) {
			for _, p := range slice.Ports {
				served[port{slice.AddressType, ptr.Deref(p.Name, "")}] = true
			}
		}
	}
	var result []*discoveryv1.EndpointSlice
	for _, slice := range all {
		hasNoAlternative := func(p discoveryv1.EndpointPort) bool { return !served[port{slice.AddressType, ptr.Deref(p.Name, "")}] }
		reduced := *slice // which is shared
		if !slices.ContainsFunc(slice.Ports, hasNoAlternative) {
			reduced.Endpoints = slices.DeleteFunc(slices.Clone(slice.Endpoints), s.isUnreachable)
		}
		result = append(result, &reduced)
	}
	return result
}

func (s *state) isUnreachable(e discoveryv1.Endpoint) bool {
	return s.unreachable.Contains(endpointAddress(e))
}

// endpointAddress returns the invalid address if e has no IP address.
func endpointAddress(e discoveryv1.Endpoint) (addr netip.Addr) {
	if len(e.Addresses) > 0 {
		addr, _ = netip.ParseAddr(e.Addresses[0])
	}
	return addr
}
