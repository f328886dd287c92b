package arp

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"

	"github.com/mdlayher/arp"

	"github.com/troupe-sh/troupe/api/floating"
)

// A node broadcasts a claim when it holds a floating address (a virtual IP). The higher generation wins;
// generation 0 is a query for the holder.
//
// A claim is an ordinary ARP request, followed by claimMagic and the generation. Both fit into
// the padding of a minimal Ethernet frame, which other hosts ignore.
const (
	claimMagic = "Troupe"
	packetSize = 28                               // ARP for IPv4 over Ethernet
	claimSize  = packetSize + len(claimMagic) + 8 // the generation is a uint64
)

var broadcast = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}

// encodeRequest returns an ARP request for target, and the Ethernet address to send it to.
func encodeRequest(mac net.HardwareAddr, sender, target netip.Addr) ([]byte, net.HardwareAddr, error) {
	unknownTargetMAC := make(net.HardwareAddr, len(broadcast))
	p, err := arp.NewPacket(arp.OperationRequest, mac, sender, unknownTargetMAC, target)
	if err != nil {
		return nil, nil, err
	}
	frame, err := p.MarshalBinary()
	return frame, broadcast, err
}

// encodeClaim returns a gratuitous ARP request (RFC 5227, section 2.3). A query is sent from
// the host's own address instead, so that it changes no neighbour's entry for c.Address.
func encodeClaim(mac net.HardwareAddr, own netip.Addr, c floating.Claim) ([]byte, net.HardwareAddr, error) {
	sender := c.Address
	if c.Generation == 0 {
		sender = own
	}
	b, to, err := encodeRequest(mac, sender, c.Address)
	if err != nil {
		return nil, nil, err
	}
	return binary.BigEndian.AppendUint64(append(b, claimMagic...), c.Generation), to, nil
}

// decode returns the sender's address in an ARP packet, and the claim if it has one.
func decode(b []byte) (sender netip.Addr, c floating.Claim) {
	var p arp.Packet
	if p.UnmarshalBinary(b) != nil || !p.SenderIP.Is4() || len(p.SenderHardwareAddr) != len(broadcast) {
		return sender, c
	}
	if len(b) >= claimSize && p.Operation == arp.OperationRequest && bytes.HasPrefix(b[packetSize:], []byte(claimMagic)) {
		c = floating.Claim{Address: p.TargetIP, Generation: binary.BigEndian.Uint64(b[packetSize+len(claimMagic):])}
	}
	return p.SenderIP, c
}
