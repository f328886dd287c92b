package nfqueue

import (
	"net/netip"
	"slices"
	"testing"
)

func TestParseSYN(t *testing.T) {
	// Headers are written as OFFSET: BYTE. The TCP ports are 12345 (0x3039) and 80, and the flags SYN (0x02) and ACK
	// (0x10). The protocol numbers are 6 for TCP, 17 for UDP and 60 for IPv6 destination options.
	tcpHeader := func(flags byte) []byte { return []byte{0: 0x30, 1: 0x39, 3: 80, 13: flags, 19: 0} }
	ipv4Header := []byte{0: 0x45, 9: 6, 12: 10, 15: 1, 16: 10, 19: 2}
	ipv6Header := func(next byte) []byte { return []byte{0: 0x60, 6: next, 8: 0xfd, 23: 1, 24: 0xfd, 39: 2} }
	for name, c := range map[string]struct {
		packet   []byte
		from, to string // empty: no SYN
	}{
		"IPv4":                     {slices.Concat(ipv4Header, tcpHeader(0x02)), "10.0.0.1:12345", "10.0.0.2:80"},
		"IPv6":                     {slices.Concat(ipv6Header(6), tcpHeader(0x02)), "[fd00::1]:12345", "[fd00::2]:80"},
		"with destination options": {slices.Concat(ipv6Header(60), []byte{0: 6, 1: 1, 15: 0}, tcpHeader(0x02)), "[fd00::1]:12345", "[fd00::2]:80"},
		"a SYN-ACK":                {packet: slices.Concat(ipv6Header(6), tcpHeader(0x12))},
		"UDP":                      {packet: slices.Concat(ipv6Header(17), tcpHeader(0x02))},
	} {
		// The 1 is an arbitrary packet ID.
		p, ok := parseSYN(1, c.packet)
		if ok != (c.from != "") || ok && (p.From != netip.MustParseAddrPort(c.from) || p.To != netip.MustParseAddrPort(c.to)) {
			t.Errorf("%s: parseSYN returned %+v, %t; want from %q to %q", name, p, ok, c.from, c.to)
		}
		for n := range len(c.packet) - 6 { // up to the TCP flags
			if _, ok := parseSYN(1, c.packet[:n]); ok {
				t.Errorf("%s: the first %d bytes are accepted", name, n)
			}
		}
	}
}
