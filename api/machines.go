package api

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
)

// Annotations of a Node object by which the machines of a cluster find each
// other without anybody's help.
const (
	// AddressAnnotation is where the machine's agent listens by TLS, HOST:PORT.
	AddressAnnotation = "troupe.sh/address"
	// AddressClaimAnnotation is GENERATION/HOST:PORT for a node that has moved. Servers reject
	// a copy of the node at any other address.
	AddressClaimAnnotation = "troupe.sh/address-claim"
	// JournalAnnotation is the id of the journal's server that a machine with
	// the server role keeps.
	JournalAnnotation = "troupe.sh/journal-server"
)

// PodNetworkLabel of a Node object says how its pods' packets get to the machines on
// the same link, as the machine itself has found out: PodNetworkTunnel, where the
// network drops all that does not come from a machine's own address, as clouds do,
// or PodNetworkDirect. A machine without it has an older agent, which knows of no
// other way on a link.
const (
	PodNetworkLabel  = "troupe.sh/pod-network"
	PodNetworkTunnel = "tunnel"
	PodNetworkDirect = "direct"
)

// AddressOf is where the agent of a node listens by TLS; "" if that is not known.
func AddressOf(n *corev1.Node) string { return n.Annotations[AddressAnnotation] }

// TunnelPort is where a machine takes what other machines' pods send to its own.
const TunnelPort = 8472

// AgentPorts are the ports of a machine by which others reach it, if its agent
// listens at address, as in [AddressAnnotation]: the agent's, that of its actors,
// and the tunnel's. No service may be found there from outside.
func AgentPorts(address string) []corev1.ServicePort {
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil // it is alone
	}
	return []corev1.ServicePort{
		{Protocol: corev1.ProtocolTCP, Port: int32(a.Port())},
		{Protocol: corev1.ProtocolTCP, Port: int32(a.Port()) + 1},
		{Protocol: corev1.ProtocolUDP, Port: TunnelPort},
	}
}
