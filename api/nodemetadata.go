package api

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
)

// Node annotations with which nodes find each other without a discovery service.
const (
	// AddressAnnotation is the HOST:PORT of the agent's TLS listener.
	AddressAnnotation = "troupe.sh/address"
	// AddressClaimAnnotation is GENERATION/HOST:PORT for a node that has moved. Servers reject
	// a copy of the node at any other address.
	AddressClaimAnnotation = "troupe.sh/address-claim"
	// JournalAnnotation is a server node's ID in the journal.
	JournalAnnotation = "troupe.sh/journal-server"
)

// PodNetworkLabel is the Node label that records how pod traffic reaches nodes on the same link, as detected by
// the node. It is PodNetworkTunnel if the network drops packets whose source is not a node's address, as clouds
// do, and otherwise PodNetworkDirect. A node without the label runs an older agent, which always routes directly
// on a link.
const (
	PodNetworkLabel  = "troupe.sh/pod-network"
	PodNetworkTunnel = "tunnel"
	PodNetworkDirect = "direct"
)

// AddressOf returns the address of the TLS listener of a node's agent, or "" if it is unknown.
func AddressOf(n *corev1.Node) string { return n.Annotations[AddressAnnotation] }

// TunnelPort is the UDP port on which a node receives tunnelled pod traffic.
const TunnelPort = 8472

// AgentPorts returns the ports for traffic between nodes, given a node's [AddressAnnotation]: those of the agent,
// actor remoting and the tunnel. No Service may be exposed on them.
func AgentPorts(address string) []corev1.ServicePort {
	a, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil // a single-node cluster
	}
	return []corev1.ServicePort{
		{Protocol: corev1.ProtocolTCP, Port: int32(a.Port())},
		{Protocol: corev1.ProtocolTCP, Port: int32(a.Port()) + 1},
		{Protocol: corev1.ProtocolUDP, Port: TunnelPort},
	}
}
