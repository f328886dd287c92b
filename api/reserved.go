package api

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// ReservedAnnotation of a Node holds its [Reserved] endpoints as JSON. The node's agent writes it.
const ReservedAnnotation = "troupe.sh/reserved-endpoints"

// Reserved lists the endpoints that no Service may take over from a node.
type Reserved struct {
	// Addresses are the node's addresses: those of IPv6 only in a dual-stack cluster.
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// TCP and UDP are where host processes listen. 0.0.0.0 and :: stand for all Addresses of their family.
	TCP []netip.AddrPort `json:"tcp,omitempty"`
	UDP []netip.AddrPort `json:"udp,omitempty"`
	// Cluster are TCP endpoints that the cluster depends on, such as Consul's.
	Cluster []netip.AddrPort `json:"cluster,omitempty"`
	// ClusterUDP are such UDP endpoints: those of the WireGuard mesh.
	ClusterUDP []netip.AddrPort `json:"clusterUDP,omitempty"`
}

// ReservedOf reads a Node's annotation. A missing or invalid one reserves nothing.
func ReservedOf(n *corev1.Node) Reserved {
	var r Reserved
	if text := n.Annotations[ReservedAnnotation]; text == "" || json.Unmarshal([]byte(text), &r) != nil {
		return Reserved{}
	}
	return r
}

// ReservedTerm is the index term that finds the nodes that reserve a port at some address.
func ReservedTerm(protocol corev1.Protocol, port int32) string {
	return fmt.Sprintf("reserved=%s/%d", protocol, port)
}

func (r Reserved) terms() (terms []string) {
	for _, e := range slices.Concat(r.TCP, r.Cluster) {
		terms = append(terms, ReservedTerm(corev1.ProtocolTCP, int32(e.Port())))
	}
	for _, e := range slices.Concat(r.UDP, r.ClusterUDP) {
		terms = append(terms, ReservedTerm(corev1.ProtocolUDP, int32(e.Port())))
	}
	slices.Sort(terms)
	return slices.Compact(terms)
}

// Conflict is why a Service cannot have an endpoint.
type Conflict uint8

// The conflicts with a node's reserved endpoints.
const (
	NoConflict      Conflict = iota
	HostListens              // a host process listens there
	ClusterEndpoint          // the cluster depends on it
)

// Conflict returns why a Service with the given EndpointSlices must not be reached at addr and port, or NoConflict.
// An invalid addr stands for a node port, which is on every address of the node.
//
// A listener that is itself an endpoint of the Service, such as a hostNetwork pod, is no conflict.
func (r Reserved) Conflict(addr netip.Addr, protocol corev1.Protocol, port int32, backends []*discoveryv1.EndpointSlice) Conflict {
	covers := func(e netip.AddrPort) bool {
		switch {
		case int32(e.Port()) != port:
			return false
		case e.Addr().IsUnspecified():
			return !addr.IsValid() || addr.Is4() == e.Addr().Is4() && slices.Contains(r.Addresses, addr)
		case !addr.IsValid():
			return slices.Contains(r.Addresses, e.Addr())
		}
		return e.Addr() == addr
	}
	var cluster, listeners []netip.AddrPort
	switch protocol {
	case corev1.ProtocolTCP:
		cluster, listeners = r.Cluster, r.TCP
	case corev1.ProtocolUDP:
		cluster, listeners = r.ClusterUDP, r.UDP
	}
	if slices.ContainsFunc(cluster, covers) {
		return ClusterEndpoint
	}
	if slices.ContainsFunc(listeners, covers) && !r.isBackend(protocol, port, backends) {
		return HostListens
	}
	return NoConflict
}

// isBackend reports whether one of the slices has an endpoint at a port of this node.
func (r Reserved) isBackend(protocol corev1.Protocol, port int32, backends []*discoveryv1.EndpointSlice) bool {
	for _, slice := range backends {
		if !slices.ContainsFunc(slice.Ports, func(p discoveryv1.EndpointPort) bool {
			return p.Port != nil && *p.Port == port && p.Protocol != nil && *p.Protocol == protocol
		}) {
			continue
		}
		for _, e := range slice.Endpoints {
			for _, text := range e.Addresses {
				if addr, err := netip.ParseAddr(text); err == nil && slices.Contains(r.Addresses, addr) {
					return true
				}
			}
		}
	}
	return false
}

// Ranges are the addresses that the cluster allocates. No Service may use one as an external address.
type Ranges struct {
	Pods, Services   netip.Prefix
	Pods6, Services6 netip.Prefix // invalid unless the cluster is dual-stack
}

// Of returns the ranges of one family, as Pods and Services.
func (r Ranges) Of(f clusternet.Family) Ranges {
	return Ranges{Pods: clusternet.Select(f, r.Pods, r.Pods6), Services: clusternet.Select(f, r.Services, r.Services6)}
}

// Containing names the range that contains ip; it is empty if none does.
func (r Ranges) Containing(ip string) string {
	addr, _ := netip.ParseAddr(ip) // no prefix contains the zero Addr
	addr = addr.Unmap()
	r = r.Of(clusternet.FamilyOf(addr))
	switch {
	case r.Pods.Contains(addr):
		return fmt.Sprintf("the pod range %s", r.Pods)
	case r.Services.Contains(addr):
		return fmt.Sprintf("the service range %s", r.Services)
	}
	return ""
}
