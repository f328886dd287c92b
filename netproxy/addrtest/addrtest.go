// Package addrtest lets a test that is written with IPv4 addresses run in both IP families.
package addrtest

import (
	"net/netip"
	"regexp"
	"testing"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// Family translates IPv4 addresses into one family. In IPv6, 10.64.1.2 becomes fd77:a:40:1::2,
// and a prefix keeps its members.
type Family clusternet.Family

// The families.
const (
	IPv4 = Family(clusternet.IPv4)
	IPv6 = Family(clusternet.IPv6)
)

// Run runs a subtest for each family.
func Run(t *testing.T, test func(*testing.T, Family)) {
	for _, f := range []Family{IPv4, IPv6} {
		t.Run(f.Family().String(), func(t *testing.T) { test(t, f) })
	}
}

// Family converts f to a [clusternet.Family].
func (f Family) Family() clusternet.Family { return clusternet.Family(f) }

// Addr translates an IPv4 address, and returns any other unchanged.
func (f Family) Addr(a netip.Addr) netip.Addr {
	switch {
	case f == IPv4 || !a.Is4():
		return a
	case a.IsUnspecified():
		return netip.IPv6Unspecified()
	case a.IsLoopback():
		return netip.IPv6Loopback()
	case a.IsMulticast():
		return netip.IPv6LinkLocalAllNodes()
	}
	b := a.As4()
	return netip.AddrFrom16([16]byte{0: 0xfd, 1: 0x77, 3: b[0], 5: b[1], 7: b[2], 15: b[3]})
}

// Original reverses [Family.Addr] for a unicast address.
func (f Family) Original(a netip.Addr) netip.Addr {
	b := a.As16()
	if four := netip.AddrFrom4([4]byte{b[3], b[5], b[7], b[15]}); f == IPv6 && f.Addr(four) == a {
		return four
	}
	return a
}

// Prefix translates an IPv4 prefix.
func (f Family) Prefix(p netip.Prefix) netip.Prefix {
	if f == IPv4 || !p.Addr().Is4() {
		return p
	}
	// The bits that Addr inserts before the IPv4 byte in which the prefix ends.
	skipped := [...]int{24, 32, 40, 96}[max(p.Bits()-1, 0)/8]
	return netip.PrefixFrom(f.Addr(p.Addr()), p.Bits()+skipped)
}

var addresses = regexp.MustCompile(`\d+\.\d+\.\d+\.\d+([/:]\d+)?`)

// Text translates every address, prefix and address with a port in a text.
func (f Family) Text(text string) string {
	return addresses.ReplaceAllStringFunc(text, func(s string) string {
		if p, err := netip.ParsePrefix(s); err == nil {
			return f.Prefix(p).String()
		}
		if a, err := netip.ParseAddrPort(s); err == nil {
			return netip.AddrPortFrom(f.Addr(a.Addr()), a.Port()).String()
		}
		return f.Addr(netip.MustParseAddr(s)).String()
	})
}
