package container

import "net/netip"

// LinkPrefix begins the name of the machine's end of every pod's link.
const LinkPrefix = "trp"

// HostPorts is the port to what leads ports of the machine to its pods.
type HostPorts interface {
	// Lead sets a pod's host ports to those in p, and leaves correct rules untouched. It also deletes
	// rules that belong to no pod, such as those from a saved copy of the host's firewall.
	Lead(p Published) error
}

// Published is a pod with the ports of the machine that lead to it.
type Published struct {
	Pod   string // its sandbox's ID
	Addr  netip.Addr
	Addr6 netip.Addr // invalid unless the pod has an IPv6 address too
	CNI   bool       // a plugin has created the pod's link, whose name lacks LinkPrefix
	Ports []HostPort
	DNS   netip.Addr // the cluster's, which stands on the machine: no pod gets its ports; may be invalid
	// HostResolver means that a host process serves DNS at 127.0.0.1, which a host port 53 leaves alone.
	HostResolver bool
}

// HostPort sends a port of the machine to a port of the pod.
type HostPort struct {
	Protocol      string     // TCP, UDP
	HostIP        netip.Addr // invalid or "::": all addresses; 0.0.0.0: all IPv4 addresses
	HostPort      uint16
	ContainerPort uint16
}
