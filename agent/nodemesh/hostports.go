package nodemesh

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/mesh"
)

// CheckHostPorts returns an error if a host port of p would divert the traffic between nodes.
func (m *Mesh) CheckHostPorts(p *corev1.Pod) error {
	if p.Spec.HostNetwork { // it gets no rule, and cannot bind a port that is in use
		return nil
	}
	opts := m.config.Settings
	reserved := api.AgentPorts(opts.WithPort(m.config.Addresses().Own).String())
	if m.Topology().Active() {
		for _, port := range []int{opts.WireGuard.Port, mesh.ProbePort} {
			reserved = append(reserved, corev1.ServicePort{Protocol: corev1.ProtocolUDP, Port: int32(port)})
		}
	}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, port := range c.Ports {
			protocol := cmp.Or(port.Protocol, corev1.ProtocolTCP)
			hostIP, _ := netip.ParseAddr(port.HostIP) // an empty one means all addresses
			if !hostIP.IsLoopback() && slices.Contains(reserved, corev1.ServicePort{Protocol: protocol, Port: port.HostPort}) {
				return fmt.Errorf("host port %d/%s carries the traffic between the cluster's nodes: choose another host port", port.HostPort, protocol)
			}
		}
	}
	return nil
}
