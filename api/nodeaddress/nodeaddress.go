// Package nodeaddress divides a Node's status.addresses between its agent and a cloud controller
// manager. The agent owns the first InternalIPs, to which other nodes route pod traffic: the mesh
// address, if there is one, and then the host's. The IPv6 mesh address follows them. It does no I/O.
package nodeaddress

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
)

// OfAgent returns the addresses of n that its agent owns.
func OfAgent(n *corev1.Node) (own []corev1.NodeAddress) {
	hasHost := false
	for _, a := range n.Status.Addresses {
		isMesh := mesh.IsOwn(n, a)
		if isMesh {
			own = append(own, a)
		} else if !hasHost && a.Type == corev1.NodeInternalIP {
			own = append(own, a)
			hasHost = true
		}
	}
	return own
}

// Host returns the first InternalIP of a family that is not a mesh address; it is invalid if n has none.
func Host(n *corev1.Node, f clusternet.Family) netip.Addr {
	for _, a := range mesh.HostAddresses(n) {
		if addr := f.First(a.Address); addr.IsValid() && a.Type == corev1.NodeInternalIP {
			return addr
		}
	}
	return netip.Addr{}
}

// Without returns a copy of all that omits the given addresses.
func Without(all, omitted []corev1.NodeAddress) []corev1.NodeAddress {
	return slices.DeleteFunc(slices.Clone(all), func(a corev1.NodeAddress) bool { return slices.Contains(omitted, a) })
}

// Prepend returns first, followed by the other addresses of all.
func Prepend(first, all []corev1.NodeAddress) []corev1.NodeAddress {
	return slices.Concat(first, Without(all, first))
}

// NAT is the translation of a node's external addresses. Most clouds do not put a public address
// on the host, so its packets arrive at the internal one.
type NAT struct {
	External []netip.Addr // the ExternalIPs that no interface of the host has
	Internal netip.Addr
}

// NATOf returns the translation for n. It is zero until the agent has reported the host's interfaces.
func NATOf(n *corev1.Node) (nat NAT) {
	for _, a := range mesh.HostAddresses(n) {
		addr, err := netip.ParseAddr(a.Address)
		switch {
		case err != nil || !addr.Is4():
		case a.Type == corev1.NodeExternalIP:
			nat.External = append(nat.External, addr)
		case a.Type == corev1.NodeInternalIP && !nat.Internal.IsValid():
			nat.Internal = addr
		}
	}
	if len(nat.External) == 0 {
		return NAT{}
	}
	onHost := api.ReservedOf(n).Addresses
	nat.External = slices.DeleteFunc(nat.External, func(a netip.Addr) bool { return slices.Contains(onHost, a) })
	if len(nat.External) == 0 || !slices.Contains(onHost, nat.Internal) {
		return NAT{}
	}
	return nat
}

// Translate returns the address at which packets for addr arrive.
func (nat NAT) Translate(addr netip.Addr) netip.Addr {
	if slices.Contains(nat.External, addr) {
		return nat.Internal
	}
	return addr
}
