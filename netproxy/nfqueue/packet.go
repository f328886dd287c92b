package nfqueue

import (
	"encoding/binary"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/hold"
)

// parseSYN returns false unless packet opens a TCP connection.
func parseSYN(id uint32, packet []byte) (hold.Packet, bool) {
	const (
		flagsAt  = 13
		syn, ack = 0x02, 0x10
	)
	from, to, protocol, tcp := parseIP(packet)
	if protocol != unix.IPPROTO_TCP || len(tcp) <= flagsAt || tcp[flagsAt]&(syn|ack) != syn {
		return hold.Packet{}, false
	}
	return hold.Packet{
		ID:   id,
		From: netip.AddrPortFrom(from, binary.BigEndian.Uint16(tcp)),
		To:   netip.AddrPortFrom(to, binary.BigEndian.Uint16(tcp[2:])),
	}, true
}

// parseIP splits a packet of either family. The payload is empty if the packet is cut short before it.
func parseIP(packet []byte) (from, to netip.Addr, protocol byte, payload []byte) {
	const header4, header6 = 20, 40
	skip := func(b []byte, n int) []byte { return b[min(n, len(b)):] }
	switch {
	case len(packet) >= header4 && packet[0]>>4 == 4:
		from = netip.AddrFrom4([4]byte(packet[12:]))
		to = netip.AddrFrom4([4]byte(packet[16:]))
		protocol = packet[9]
		headerLen := int(packet[0]&0x0f) * 4 // byte 0 has the IP version, then the header's length in words
		return from, to, protocol, skip(packet, headerLen)
	case len(packet) >= header6 && packet[0]>>4 == 6:
		from = netip.AddrFrom16([16]byte(packet[8:]))
		to = netip.AddrFrom16([16]byte(packet[24:]))
		protocol = packet[6]
		payload = packet[header6:]
		// Skip the extension headers. Conntrack has already reassembled fragments.
		for len(payload) >= 2 && (protocol == unix.IPPROTO_HOPOPTS || protocol == unix.IPPROTO_ROUTING || protocol == unix.IPPROTO_DSTOPTS) {
			protocol = payload[0] // of the next header
			extensionLen := (int(payload[1]) + 1) * 8
			payload = skip(payload, extensionLen)
		}
		return from, to, protocol, payload
	}
	return from, to, 0, nil
}
