// Package ndp encodes and decodes the IPv6 packets with which netproxy/arp announces and probes
// floating addresses by Neighbor Discovery (RFC 4861). It does no I/O.
//
// A floating address is a virtual IP that moves between nodes. A claim announces that the sender holds
// such an address; a claim with generation 0 is only a query.
package ndp

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"

	"github.com/mdlayher/ndp"
	"golang.org/x/net/bpf"
	"golang.org/x/net/ipv6"

	"github.com/troupe-sh/troupe/api/floating"
)

const (
	// A claim is an ordinary message with an option that other hosts ignore: claimMagic and the
	// generation, in two units of 8 bytes. Its type is reserved for experiments (RFC 4727).
	claimOption = 253
	claimUnits  = 2
	claimMagic  = "Troupe"

	icmpv6 = 58
	// hopLimit shows that no router has forwarded a message.
	hopLimit = 255

	// The offsets of fields in the IPv6 header.
	lengthAt, nextHeaderAt, hopLimitAt = 4, 6, 7
	// optionsAt is where the options of a solicitation or an advertisement start.
	optionsAt = ipv6.HeaderLen + 24
)

// Filter passes only neighbor solicitations and advertisements to a packet socket.
var Filter = []bpf.Instruction{
	bpf.LoadAbsolute{Off: nextHeaderAt, Size: 1},
	bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: icmpv6, SkipTrue: 4}, // to "drop"
	bpf.LoadAbsolute{Off: ipv6.HeaderLen, Size: 1},               // the ICMPv6 type
	bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(ipv6.ICMPTypeNeighborSolicitation), SkipTrue: 1},
	bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: uint32(ipv6.ICMPTypeNeighborAdvertisement), SkipTrue: 1},
	bpf.RetConstant{Val: 1 << 16}, // accept, up to this many bytes
	bpf.RetConstant{},             // drop
}

// EncodeRequest returns a solicitation for target, and the Ethernet address of its multicast group.
func EncodeRequest(mac net.HardwareAddr, own, target netip.Addr) (packet []byte, to net.HardwareAddr, err error) {
	return solicit(mac, own, target)
}

// EncodeClaim returns an unsolicited advertisement to all nodes (RFC 4861, section 7.2.6). A query is a
// solicitation instead, so that it changes no neighbor's entry for c.Address.
func EncodeClaim(mac net.HardwareAddr, own netip.Addr, c floating.Claim) (packet []byte, to net.HardwareAddr, err error) {
	claim := &ndp.RawOption{Type: claimOption, Length: claimUnits, Value: binary.BigEndian.AppendUint64([]byte(claimMagic), c.Generation)}
	if c.Generation == 0 {
		return solicit(mac, own, c.Address, claim)
	}
	return encode(own, netip.IPv6LinkLocalAllNodes(), &ndp.NeighborAdvertisement{
		Override: true, TargetAddress: c.Address, Options: []ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Target, Addr: mac}, claim},
	})
}

func solicit(mac net.HardwareAddr, own, target netip.Addr, options ...ndp.Option) ([]byte, net.HardwareAddr, error) {
	group, err := ndp.SolicitedNodeMulticast(target)
	if err != nil {
		return nil, nil, err
	}
	return encode(own, group, &ndp.NeighborSolicitation{
		TargetAddress: target, Options: append([]ndp.Option{&ndp.LinkLayerAddress{Direction: ndp.Source, Addr: mac}}, options...),
	})
}

// encode returns the IPv6 packet of a message to a multicast group, and the group's Ethernet address (RFC 2464).
func encode(source, group netip.Addr, m ndp.Message) ([]byte, net.HardwareAddr, error) {
	payload, err := ndp.MarshalMessageChecksum(m, source, group)
	if err != nil {
		return nil, nil, err
	}
	packet := binary.BigEndian.AppendUint16([]byte{ipv6.Version << 4, 0, 0, 0}, uint16(len(payload)))
	packet = append(packet, icmpv6, hopLimit)
	packet = append(packet, source.AsSlice()...)
	packet = append(packet, group.AsSlice()...)
	packet = append(packet, payload...)
	groupMAC := append(net.HardwareAddr{0x33, 0x33}, group.AsSlice()[12:]...) // 33:33 and the group's last four bytes
	return packet, groupMAC, nil
}

// Decode returns the address that a packet advertises, and the claim that it carries. Each is zero if
// the packet has none, or is not a valid message from the local link.
func Decode(packet []byte) (advertised netip.Addr, c floating.Claim) {
	if len(packet) < ipv6.HeaderLen || packet[nextHeaderAt] != icmpv6 || packet[hopLimitAt] != hopLimit {
		return advertised, c
	}
	end := ipv6.HeaderLen + int(binary.BigEndian.Uint16(packet[lengthAt:]))
	if end < optionsAt || end > len(packet) {
		return advertised, c
	}
	// The library does not see the options: any host on the link can send them, and only one is needed.
	message, _ := ndp.ParseMessage(packet[ipv6.HeaderLen:optionsAt]) // nil after an error
	switch m := message.(type) {
	case *ndp.NeighborAdvertisement:
		return m.TargetAddress, claimIn(m.TargetAddress, packet[optionsAt:end])
	case *ndp.NeighborSolicitation:
		return advertised, claimIn(m.TargetAddress, packet[optionsAt:end])
	}
	return advertised, c
}

// claimIn returns the claim among a message's options, if any. An option's second byte is its length in units
// of 8 bytes.
func claimIn(target netip.Addr, options []byte) floating.Claim {
	for len(options) >= 8*claimUnits && options[1] > 0 {
		if generation, ok := bytes.CutPrefix(options, append([]byte{claimOption, claimUnits}, claimMagic...)); ok {
			return floating.Claim{Address: target, Generation: binary.BigEndian.Uint64(generation)}
		}
		options = options[min(8*int(options[1]), len(options)):]
	}
	return floating.Claim{}
}
