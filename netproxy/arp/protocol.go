package arp

import (
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/netproxy/ndp"
)

// protocol is how hosts find their neighbors in one IP family. The encoders also return the
// Ethernet address that reaches every host that the frame may concern.
type protocol struct {
	name          string
	etherType     int
	netlinkFamily int
	filter        []bpf.Instruction // nil: every frame of etherType is of interest

	// request encodes a query for the MAC address of target.
	request func(mac net.HardwareAddr, own, target netip.Addr) ([]byte, net.HardwareAddr, error)
	// claim encodes a node's announcement that it holds a floating address (a virtual IP).
	claim func(mac net.HardwareAddr, own netip.Addr, c floating.Claim) ([]byte, net.HardwareAddr, error)
	// decode returns the address that the frame's sender has, and its claim. Each can be zero.
	decode func(frame []byte) (netip.Addr, floating.Claim)
}

var protocols = [...]protocol{
	clusternet.IPv4: {name: "ARP", etherType: unix.ETH_P_ARP, netlinkFamily: netlink.FAMILY_V4, request: encodeRequest, claim: encodeClaim, decode: decode},
	clusternet.IPv6: {
		name: "NDP", etherType: unix.ETH_P_IPV6, netlinkFamily: netlink.FAMILY_V6, filter: ndp.Filter,
		request: ndp.EncodeRequest, claim: ndp.EncodeClaim, decode: ndp.Decode,
	},
}

func protocolOf(a netip.Addr) protocol { return protocols[clusternet.FamilyOf(a)] }
