package nodemesh

import (
	"net/netip"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// ports returns the UDP ports of an active mesh on this node.
func (m *Mesh) ports() []uint16 {
	return []uint16{uint16(m.config.Settings.WireGuard.Port), mesh.ProbePort}
}

// ReservedEndpoints returns the UDP endpoints that pods and Services must leave to the mesh: its ports at ::, which
// stands for all the host's addresses, and the node's public endpoints. m can be nil.
func (m *Mesh) ReservedEndpoints() (all []netip.AddrPort) {
	if m == nil || !m.Topology().Active() {
		return nil
	}
	for _, port := range m.ports() {
		all = append(all, netip.AddrPortFrom(netip.IPv6Unspecified(), port))
	}
	self, _ := m.Topology().Peer(m.node)
	for _, text := range self.Endpoints {
		if e, err := mesh.ParseEndpoint(text, self.Port); err == nil && e.Addr.IsValid() {
			all = append(all, netip.AddrPortFrom(e.Addr, e.Port))
		}
	}
	return all
}

// checkPortsFree returns an error if turning the mesh on would take a port from an application. Nodes announce
// their ports only afterwards, so it assumes that all have the ports of this one.
func (m *Mesh) checkPortsFree(state *journal.State) error {
	var nodeAddrs []netip.Addr
	for _, n := range journal.MustList[*corev1.Node](state, "") {
		nodeAddrs = append(nodeAddrs, api.ReservedOf(n).Addresses...)
	}
	for _, o := range journal.MustDecodeAll[api.Object](slices.Concat(state.List("pods", ""), state.List("services", ""))) {
		var kind string
		var used []int32
		switch o := o.(type) {
		case *corev1.Pod:
			kind, used = "pod", udpHostPorts(o)
		case *corev1.Service:
			kind, used = "Service", udpPortsOnNodes(o, nodeAddrs)
		}
		for _, port := range m.ports() {
			if slices.Contains(used, int32(port)) {
				return status.Errorf(codes.FailedPrecondition, "the %s %s/%s has UDP port %d on a node, which the mesh needs: give it another port. "+
					"The agents' flag --wireguard-port changes the mesh's port %d", kind, o.GetNamespace(), o.GetName(), port, m.config.Settings.WireGuard.Port)
			}
		}
	}
	return nil
}

// udpHostPorts returns the ports at which a pod receives UDP from other hosts.
func udpHostPorts(p *corev1.Pod) (ports []int32) {
	if p.Spec.NodeName == "" || api.Ended(p.Status.Phase) {
		return nil
	}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, port := range c.Ports {
			hostIP, _ := netip.ParseAddr(port.HostIP) // an empty one means all addresses
			if port.Protocol == corev1.ProtocolUDP && !hostIP.IsLoopback() {
				ports = append(ports, port.HostPort)
			}
		}
	}
	return ports
}

// udpPortsOnNodes returns the UDP ports that a Service has at any of the nodes' addresses.
func udpPortsOnNodes(svc *corev1.Service, nodeAddrs []netip.Addr) (ports []int32) {
	external := slices.Clone(svc.Spec.ExternalIPs)
	for _, ingress := range svc.Status.LoadBalancer.Ingress {
		external = append(external, ingress.IP)
	}
	onNode := slices.ContainsFunc(external, func(ip string) bool {
		addr, err := netip.ParseAddr(ip)
		return err == nil && slices.Contains(nodeAddrs, addr)
	})
	for _, p := range svc.Spec.Ports {
		if p.Protocol != corev1.ProtocolUDP {
			continue
		}
		ports = append(ports, p.NodePort)
		if onNode {
			ports = append(ports, p.Port)
		}
	}
	return ports
}
