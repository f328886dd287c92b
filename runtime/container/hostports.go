package container

import "net/netip"

// LinkPrefix is the name prefix of the host's end of a pod's veth pair.
const LinkPrefix = "trp"

// ExemptLinkGroup is the interface group of the links whose pods can send from any address.
const ExemptLinkGroup = 116

// HostPorts forwards ports of the host to pods.
type HostPorts interface {
	// Lead installs the forwarding rules for exactly the host ports in p, and leaves correct rules untouched. It
	// also deletes rules that belong to no pod, such as those from a saved copy of the host's firewall.
	Lead(p Published) error
}

// Published is a pod with its host ports.
type Published struct {
	Pod   string // its sandbox's ID
	Addr  netip.Addr
	Addr6 netip.Addr // invalid unless the pod has an IPv6 address too
	CNI   bool       // a plugin has created the pod's link, whose name lacks LinkPrefix
	Ports []HostPort
	DNS   netip.Addr // the cluster DNS address, which is never forwarded to a pod; may be invalid
	// HostResolver means that a host process serves DNS at 127.0.0.1, which a host port 53 leaves alone.
	HostResolver bool
}

// HostPort forwards a port of the host to a port of the pod.
type HostPort struct {
	Protocol      string     // TCP, UDP
	HostIP        netip.Addr // invalid or "::": all addresses; 0.0.0.0: all IPv4 addresses
	HostPort      uint16
	ContainerPort uint16
}
