package ruleset

import (
	"bytes"
	"net/netip"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// Addr is an IP address without pointers, because a table holds very many. The address starts at
// the first byte, and the last byte is its [clusternet.Family], so Addr{10, 0, 0, 1} is 10.0.0.1.
// In the tables of both families, the zero value stands for any address of the node.
type Addr [familyAt + 1]byte

const familyAt = 16

// AddrOf converts an address; it returns false for the zero [netip.Addr].
func AddrOf(a netip.Addr) (out Addr, ok bool) {
	a = a.Unmap()
	if a.Is4() {
		b := a.As4()
		copy(out[:], b[:]) // the family byte of IPv4 is 0
	} else if a.Is6() {
		b := a.As16()
		copy(out[:], b[:])
		out[familyAt] = byte(clusternet.IPv6)
	}
	return out, a.IsValid()
}

// Family returns the address's family.
func (a Addr) Family() clusternet.Family { return clusternet.Family(a[familyAt]) }

// IP returns the address as a [netip.Addr].
func (a Addr) IP() netip.Addr {
	if a.Family() == clusternet.IPv6 {
		return netip.AddrFrom16([16]byte(a[:]))
	}
	return netip.AddrFrom4([4]byte(a[:]))
}

// Bytes returns the 4 or 16 bytes of the address.
func (a Addr) Bytes() []byte { return a.IP().AsSlice() }

func (a Addr) String() string { return a.IP().String() }

func (a Addr) compare(o Addr) int { return bytes.Compare(a[:], o[:]) }

func (a Addr) prefix() netip.Prefix { return netip.PrefixFrom(a.IP(), a.IP().BitLen()) }
