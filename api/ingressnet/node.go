package ingressnet

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/nodeaddress"
)

// Node holds the parts of a Node object that decide whether a pod or a Service conflicts with the
// ports of the node's ingress proxy.
type Node struct {
	Name     string
	Disabled bool            // the ingress is turned off on this node
	Serving  []uint16        // the proxy's open ports
	Floating []netip.Addr    // the virtual IPs that the node holds for the ingress and for Gateways
	NAT      nodeaddress.NAT // the external addresses that a cloud translates to the node's internal one

	statusAddresses    []netip.Addr // in the Node's status
	interfaceAddresses []netip.Addr // on its interfaces, which includes those of load balancer add-ons
}

// NodeOf reads a Node, which may be nil.
func NodeOf(o api.Object) Node {
	n, _ := o.(*corev1.Node)
	if n == nil {
		return Node{}
	}
	status := ingressapi.NodeStatusOf(n)
	out := Node{Name: n.Name, Disabled: status.Disabled, Serving: status.Ports, NAT: nodeaddress.NATOf(n), interfaceAddresses: api.ReservedOf(n).Addresses}
	for _, a := range n.Status.Addresses {
		if addr := parseAddr(a.Address); addr.IsValid() {
			out.statusAddresses = append(out.statusAddresses, addr)
		}
	}
	// A grant assigns a virtual IP to the node. Skip those of Services and of the API server.
	for _, g := range floating.GrantsOf(n) {
		if _, isService := g.Owner.Service(); !isService && g.Owner != floating.API {
			out.Floating = append(out.Floating, g.Address)
		}
	}
	return out
}

// Covers reports whether addr, an external address of svc, is one at which the node's proxy serves.
// An address that a load balancer add-on has put on the host for svc is not.
func (n Node) Covers(svc *corev1.Service, addr netip.Addr) bool {
	return slices.Contains(n.statusAddresses, addr) || slices.Contains(n.Floating, addr) || slices.Contains(n.interfaceAddresses, addr) && IsExternalIP(svc, addr)
}

// UsedBy reports whether svc has a TCP port of the node as a node port, at an external IP or in
// its load balancer status.
func (n Node) UsedBy(svc *corev1.Service, port uint16) bool {
	covers := func(ip string) bool { return n.Covers(svc, parseAddr(ip)) }
	return hasNodePort(svc, port) || hasPort(svc, port) && slices.ContainsFunc(svc.Spec.ExternalIPs, covers) || n.inLoadBalancerStatus(svc, port)
}

// inLoadBalancerStatus reports whether the status of svc publishes the TCP port at an address of the node.
func (n Node) inLoadBalancerStatus(svc *corev1.Service, port uint16) bool {
	return hasPort(svc, port) && slices.ContainsFunc(svc.Status.LoadBalancer.Ingress, func(i corev1.LoadBalancerIngress) bool {
		return slices.Contains(n.statusAddresses, parseAddr(i.IP)) &&
			(len(i.Ports) == 0 || slices.ContainsFunc(i.Ports, func(p corev1.PortStatus) bool { return p.Port == int32(port) && p.Protocol == corev1.ProtocolTCP }))
	})
}

func parseAddr(ip string) netip.Addr {
	addr, _ := netip.ParseAddr(ip) // no node has the zero Addr
	return addr.Unmap()
}
