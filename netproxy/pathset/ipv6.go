package pathset

import (
	"net/netip"
)

const (
	// MinMTU6 is the smallest MTU of a link with IPv6 (RFC 8200).
	MinMTU6 = 1280
	// subnetBits is the prefix length of an IPv6 subnet (RFC 4291).
	subnetBits = 64
)

// directIPv6 returns the next hop for m's IPv6 pods, given that for its IPv4 pods. It compares the two
// addresses and ignores the prefix length on the link, which can differ between the two ends: an
// address from DHCPv6 is a /128. own is this node. The zero hop means that the traffic uses the tunnel.
func directIPv6(own, m Machine, ipv4 hop, links []Link) hop {
	if !ipv4.addr.IsValid() || own.Addr6 == m.Addr6 || !netip.PrefixFrom(own.Addr6, subnetBits).Contains(m.Addr6) {
		return hop{}
	}
	if under := underlay(own.Addr6, links); under.addr.IsValid() { // the interface that has this node's IPv6 address
		return hop{under.link, m.Addr6}
	}
	return hop{ipv4.link, m.Addr6}
}

// linkLocal returns the IPv6 next hop in the tunnel for an IPv4 one. No node has that address: it only
// selects a permanent neighbour entry. The kernel would refuse a next hop in the pod CIDR while the
// direct route that is to be replaced still covers it.
func linkLocal(ipv4 netip.Addr) netip.Addr {
	b := ipv4.As4()
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 12: b[0], b[1], b[2], b[3]})
}
