// Package mesh defines what the API objects say about the WireGuard mesh: its phase, each node's
// key and endpoints, and the addresses that follow from a node's pod CIDR. It does no I/O.
package mesh

import (
	"encoding/binary"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// Address returns a node's mesh address, at which its agent listens while the mesh is on. It is
// the host's address in the pod network, so the leader assigns it with the pod CIDR.
func Address(pods netip.Prefix) netip.Addr { return pods.Masked().Addr().Next() }

// PodCIDR returns a node's pod CIDR; it is invalid if the node has none.
func PodCIDR(n *corev1.Node) netip.Prefix {
	pods, err := netip.ParsePrefix(n.Spec.PodCIDR)
	if err != nil || !pods.Addr().Is4() {
		return netip.Prefix{}
	}
	return pods.Masked()
}

// IsAddress reports whether address, as HOST:PORT, is at the mesh address of n.
func IsAddress(n *corev1.Node, address string) bool {
	at, err := netip.ParseAddrPort(address)
	return err == nil && at.Addr() == Address(PodCIDR(n))
}

// Meshed reports whether the agent of n listens at its mesh address.
func Meshed(n *corev1.Node) bool { return IsAddress(n, api.AddressOf(n)) }

// IsOwn reports whether a is the mesh address of n, in either family.
func IsOwn(n *corev1.Node, a corev1.NodeAddress) bool {
	addr, err := netip.ParseAddr(a.Address)
	return err == nil && a.Type == corev1.NodeInternalIP && addr == Address(clusternet.FamilyOf(addr).PodCIDR(n))
}

// HostAddresses returns the addresses of n without its mesh addresses, which clients cannot reach.
func HostAddresses(n *corev1.Node) []corev1.NodeAddress {
	isOwn := func(a corev1.NodeAddress) bool { return IsOwn(n, a) }
	if !slices.ContainsFunc(n.Status.Addresses, isOwn) {
		return n.Status.Addresses
	}
	return slices.DeleteFunc(slices.Clone(n.Status.Addresses), isOwn)
}

// AtOtherSite reports whether n is in the mesh, and shares no private network with the named server.
func AtOtherSite(n *corev1.Node, server string) bool {
	a, ok := AnnouncementOf(n)
	return ok && n.Name != server && Meshed(n) && !slices.Contains(a.Nearby, server)
}

// LinkAddress returns the address at which a node answers probes of the direct link to it. It is
// the last address of the pod CIDR, which no pod gets, and is never relayed.
func LinkAddress(pods netip.Prefix) netip.Addr {
	addr := pods.Masked().Addr().As4()
	hostMask := uint32(1)<<(32-pods.Bits()) - 1
	binary.BigEndian.PutUint32(addr[:], binary.BigEndian.Uint32(addr[:])|hostMask)
	return netip.AddrFrom4(addr)
}

// Exposed returns the address of n if pod traffic reaches the node unencrypted at a public
// address. Otherwise the result is invalid.
func Exposed(n *corev1.Node) netip.Addr {
	if at, err := netip.ParseAddrPort(api.AddressOf(n)); err == nil && !Meshed(n) && IsPublic(at.Addr()) {
		return at.Addr()
	}
	return netip.Addr{}
}
