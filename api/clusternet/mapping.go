package clusternet

import (
	"encoding/binary"
	"net/netip"
)

// Mapping derives the IPv6 addresses of the built-in pod network from its IPv4 addresses, so that one
// allocator serves both families. The number of an address's /24 within Pods4 follows directly
// after the prefix Pods6, and the last byte is kept. With 10.244.0.0/16 and fd77:1::/56, 10.244.3.7
// becomes fd77:1:0:3::7, and the pod CIDR 10.244.3.0/24 becomes fd77:1:0:3::/64.
//
// The ranges must have passed [Options.Validate]. If Pods6 is invalid, so are all results.
type Mapping struct{ Pods4, Pods6 netip.Prefix }

// subnetBits is the length of the number of a /24 within Pods4.
func (m Mapping) subnetBits() int { return max(24-m.Pods4.Bits(), 0) }

// Addr returns the IPv6 address for an address in Pods4; it is invalid for any other.
func (m Mapping) Addr(a netip.Addr) netip.Addr {
	if !m.Pods6.IsValid() || !m.Pods4.Contains(a) {
		return netip.Addr{}
	}
	from, to := a.As4(), m.Pods6.Masked().Addr().As16()
	number := binary.BigEndian.Uint32(from[:])
	// Copy the subnet bits one by one, because neither prefix needs to end at a byte boundary.
	for i := range m.subnetBits() {
		fromBit, toBit := m.Pods4.Bits()+i, m.Pods6.Bits()+i // counted from the most significant bit
		if (number>>(31-fromBit))&1 == 1 {
			to[toBit/8] |= 0x80 >> (toBit % 8)
		}
	}
	to[15] |= from[3]
	return netip.AddrFrom16(to)
}

// Prefix returns the IPv6 pod CIDR for a node's IPv4 pod CIDR, which is a /24 or larger. It is
// invalid if that is outside Pods4.
func (m Mapping) Prefix(p netip.Prefix) netip.Prefix {
	first := m.Addr(p.Masked().Addr())
	if !first.IsValid() || p.Bits() < m.Pods4.Bits() || p.Bits() > 24 {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(first, m.Pods6.Bits()+p.Bits()-m.Pods4.Bits())
}
