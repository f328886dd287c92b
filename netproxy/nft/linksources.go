package nft

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file encodes the source check for the links of CNI plugins. On a routed link, only the host sees a pod's
// MAC address, ARP and neighbour discovery, and applies them to that link alone. On a bridge, they are checked too.

const (
	sourcesChain = "sources"
	// claimsChain accepts the neighbour discovery messages in which a pod claims one of its own addresses.
	claimsChain = "claims"

	// sourcesPriority precedes conntrack and br_netfilter.
	sourcesPriority = -300

	dhcpServerPort, dhcpClientPort = 67, 68

	macLen       = 6
	sourceMACAt  = 6  // in the Ethernet header
	arpSenderMAC = 8  // offset in an ARP packet
	arpSenderIP  = 14 // likewise
	targetAt     = 8  // in a neighbour solicitation or advertisement
)

var inputLink = &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg0}

// checked is the set of the links that are not exempt. sources and macs pair them with their pods' addresses.
func (t linkTable) checked() *nftables.Set { return t.nameSet("checked") }
func (t linkTable) macs() *nftables.Set    { return t.pairSet("macs", nftables.TypeEtherAddr) }
func (t linkTable) sources(f family) *nftables.Set {
	return t.pairSet("sources-"+f.String(), f.addrType())
}

func (t linkTable) encodeSourceCheck(conn *nftables.Conn, links []policyset.Link) error {
	links = slices.DeleteFunc(slices.Clone(links), func(l policyset.Link) bool { return l.Exempt })
	err := addSet(conn, t.checked(), links, nameKeys)
	for _, f := range []family{ipv4, ipv6} {
		err = errors.Join(err, addSet(conn, t.sources(f), links, func(l policyset.Link) [][]byte { return f.addressKeys(l, l.Sources()) }))
	}
	addChain := func(chain *nftables.Chain, rules [][]expr.Any) {
		conn.AddChain(chain)
		for _, rule := range rules {
			conn.AddRule(&nftables.Rule{Table: t.table, Chain: chain, Exprs: rule})
		}
	}
	if t.bridged {
		err = errors.Join(err, addSet(conn, t.macs(), links, func(l policyset.Link) [][]byte {
			return [][]byte{slices.Concat(linkName(l), l.MAC[:], []byte{0, 0})} // padded to whole registers
		}))
		addChain(&nftables.Chain{Table: t.table, Name: claimsChain}, claimRules(links))
	}
	addChain(&nftables.Chain{
		Table: t.table, Name: sourcesChain,
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPrerouting, Priority: nftables.ChainPriorityRef(sourcesPriority),
	}, t.sourceRules())
	return err
}

// sourceRules returns the rules for every arriving packet, the common cases first.
func (t linkTable) sourceRules() (rules [][]expr.Any) {
	add := func(verdict expr.Any, matches ...[]expr.Any) {
		rules = append(rules, append(slices.Concat(matches...), verdict))
	}
	fromOwn := func(f family) []expr.Any {
		return append(t.matchFamily(f), inputLink, f.source(afterLinkName), inSet(t.sources(f)))
	}
	foreignMAC := func(base expr.PayloadBase, offset uint32) []expr.Any {
		return []expr.Any{inputLink, &expr.Payload{DestRegister: afterLinkName, Base: base, Offset: offset, Len: macLen}, notInSet(t.macs())}
	}
	icmpv6 := func(first, last byte) []expr.Any { return slices.Concat(t.matchFamily(ipv6), icmpv6Types(first, last)) }
	// A pod that has no address yet sends from the unspecified one.
	unspecified := func(address *expr.Payload) []expr.Any { return equals(address, make([]byte, address.Len)) }

	add(accept, []expr.Any{inputLink, notInSet(t.checked())})
	if t.bridged {
		add(drop, foreignMAC(expr.PayloadBaseLLHeader, sourceMACAt))
	}
	add(accept, fromOwn(ipv4))
	add(drop, icmpv6(routerAdvertisement, routerAdvertisement))
	add(drop, icmpv6(redirectMessage, redirectMessage))
	if t.bridged {
		checkClaim := &expr.Verdict{Kind: expr.VerdictGoto, Chain: claimsChain}
		add(checkClaim, icmpv6(neighborAdvertisement, neighborAdvertisement), fromOwn(ipv6))
		add(checkClaim, icmpv6(neighborSolicitation, neighborSolicitation), unspecified(ipv6.source(reg0))) // duplicate address detection
	}
	add(accept, fromOwn(ipv6))
	add(accept, t.matchDHCPBroadcast(policyset.Egress), unspecified(ipv4.source(reg0)))
	if t.bridged {
		add(accept, icmpv6(listenerReport, routerSolicitation), unspecified(ipv6.source(reg0)))
		add(accept, icmpv6(listenerReportV2, listenerReportV2), unspecified(ipv6.source(reg0)))
		arp := etherType(unix.ETH_P_ARP)
		add(drop, arp, foreignMAC(expr.PayloadBaseNetworkHeader, arpSenderMAC))
		add(accept, arp, []expr.Any{inputLink, ipv4.address(arpSenderIP, afterLinkName), inSet(t.sources(ipv4))})
		add(accept, arp, unspecified(ipv4.address(arpSenderIP, reg0)))
	}
	add(drop) // in every protocol: a VLAN tag would hide the addresses
	return rules
}

// claimRules has a rule for each address. Older versions of nft have no name for the target field, and could not load
// a saved copy of a set lookup with it.
func claimRules(links []policyset.Link) (rules [][]expr.Any) {
	target := &expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseTransportHeader, Offset: targetAt, Len: ipv6.addrLen()}
	for _, l := range links {
		for _, addr := range slices.DeleteFunc(l.Sources(), netip.Addr.Is4) {
			rules = append(rules, slices.Concat(equals(inputLink, linkName(l)), equals(target, addr.AsSlice()), []expr.Any{accept}))
		}
	}
	return append(rules, []expr.Any{drop})
}

// matchDHCPBroadcast matches the broadcasts that a DHCP client sends or receives.
func (t linkTable) matchDHCPBroadcast(d policyset.Direction) []expr.Any {
	var from, to uint16 = dhcpClientPort, dhcpServerPort
	if d == policyset.Ingress {
		from, to = to, from
	}
	return slices.Concat(t.matchFamily(ipv4), equals(ipv4.destination(reg0), []byte{255, 255, 255, 255}),
		ipv4.exprs(ruleset.Over{Proto: ruleset.UDP}), matchSourcePort(from), matchDestinationPort(to))
}

// equals matches if load puts value into reg0.
func equals(load expr.Any, value []byte) []expr.Any {
	return []expr.Any{load, &expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: value}}
}
