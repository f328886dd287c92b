package nft

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// Links keeps pods from evading NetworkPolicies with other addresses: a "bound" link (the host's end of a
// veth pair from a CNI plugin) passes only its pod's addresses. It has a table of the family
// inet for routed links, and one of the family bridge for the ports of bridges.
type Links struct{ routed, bridged socket }

// NewLinks returns the link rules of a network namespace, given as with [NewOf].
func NewLinks(ns int) *Links {
	return &Links{socket{ns: ns, family: inet, name: filterName}, socket{ns: ns, family: bridge, name: filterName}}
}

// Bind implements [netproxy.LinkFilter].
func (l *Links) Bind(_ context.Context, links []policyset.Link) error {
	return errors.Join(bindLinks(&l.routed, links), bindLinks(&l.bridged, links))
}

// Watch implements [netproxy.LinkFilter].
func (l *Links) Watch(changed func()) (stop func(), err error) {
	stopRouted, err := l.routed.Watch(changed)
	if err != nil {
		return nil, err
	}
	stopBridged, err := l.bridged.Watch(changed)
	if err != nil {
		stopRouted()
		return nil, err
	}
	return func() { stopRouted(); stopBridged() }, nil
}

// bindLinks replaces the socket's table with one for those links that belong in it.
func bindLinks(s *socket, links []policyset.Link) error {
	t := linkTable{s.family.table(s.name), s.family == bridge}
	links = slices.DeleteFunc(slices.Clone(links), func(l policyset.Link) bool { return l.Bridged != t.bridged })
	err := s.transact(func(conn *nftables.Conn) error {
		conn.AddTable(t.table) // so that DelTable succeeds if the table is missing
		conn.DelTable(t.table)
		if len(links) == 0 {
			return nil
		}
		conn.AddTable(t.table)
		return t.encode(conn, links)
	})
	if len(links) == 0 && (errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EAFNOSUPPORT)) {
		return nil // the kernel lacks the family, so it has no such table
	}
	return err
}

type linkTable struct {
	table   *nftables.Table
	bridged bool
}

// bridgeFilterPriority precedes br_netfilter, and so the translation of source addresses.
const bridgeFilterPriority = -200

func (t linkTable) encode(conn *nftables.Conn, links []policyset.Link) (err error) {
	add := func(set *nftables.Set, key func(policyset.Link) []byte) {
		var elements []nftables.SetElement
		for _, l := range links {
			if k := key(l); k != nil {
				elements = append(elements, nftables.SetElement{Key: k})
			}
		}
		err = errors.Join(err, conn.AddSet(set, nil), updateElements(conn, set, nil, elements))
	}
	for _, f := range []family{ipv4, ipv6} {
		add(t.addresses(f), func(l policyset.Link) []byte {
			if !l.Addrs[f].IsValid() {
				return nil
			}
			return append(linkName(l), l.Addrs[f].AsSlice()...)
		})
		for _, d := range policyset.Directions {
			add(t.bound(d, f), func(l policyset.Link) []byte {
				if !l.Bound[d][f] {
					return nil
				}
				return linkName(l)
			})
		}
	}
	for _, d := range policyset.Directions {
		chain := &nftables.Chain{Table: t.table, Name: d.String(), Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter}
		if t.bridged { // these hooks also see the traffic that the host routes from and to the bridge
			chain.Hooknum = nftables.ChainHookPrerouting
			if d == policyset.Ingress {
				chain.Hooknum = nftables.ChainHookPostrouting
			}
			chain.Priority = nftables.ChainPriorityRef(bridgeFilterPriority)
		}
		conn.AddChain(chain)
		for _, rule := range t.rules(d) {
			conn.AddRule(&nftables.Rule{Table: t.table, Chain: chain, Exprs: rule})
		}
	}
	return err
}

// linkName returns a link's name as the kernel pads it.
func linkName(l policyset.Link) []byte {
	name := make([]byte, unix.IFNAMSIZ)
	copy(name, l.Name)
	return name
}

// addresses is the set of each link with its pod's address.
func (t linkTable) addresses(f family) *nftables.Set {
	return &nftables.Set{Table: t.table, Name: "addresses-" + f.String(), KeyType: concat(nftables.TypeIFName, f.addrType())}
}

// bound is the set of the links on which only the pod's own address passes.
func (t linkTable) bound(d policyset.Direction, f family) *nftables.Set {
	return &nftables.Set{Table: t.table, Name: fmt.Sprintf("bound-%s-%s", d, f), KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian}
}

// rules returns the rules of one direction. They accept a pod's own addresses and drop the rest on bound
// links. On a bridge, ARP and IPv6 neighbour discovery pass too.
func (t linkTable) rules(d policyset.Direction) (rules [][]expr.Any) {
	link := &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg0} // loads the name of the pod's link
	if d == policyset.Ingress {
		link.Key = expr.MetaKeyOIFNAME
	}
	const afterLinkName = reg0 + unix.IFNAMSIZ/unix.NFT_REG32_SIZE // the next free register
	dropBound := func(f family) []expr.Any {
		return []expr.Any{link, &expr.Lookup{SourceRegister: reg0, SetName: t.bound(d, f).Name}, drop}
	}
	for _, f := range []family{ipv4, ipv6} {
		rules = append(rules, append(t.matchFamily(f),
			link, podAddress(f, d, afterLinkName), &expr.Lookup{SourceRegister: reg0, SetName: t.addresses(f).Name}, accept))
	}
	if !t.bridged {
		return append(rules, append(t.matchFamily(ipv4), dropBound(ipv4)...), append(t.matchFamily(ipv6), dropBound(ipv6)...))
	}
	// A pod can receive, but not send, router advertisements and redirects from a link-local address.
	discovery := [...][]struct{ first, last byte }{ // ranges of ICMPv6 types
		policyset.Ingress: {{listenerQuery, redirectMessage}},
		policyset.Egress:  {{listenerQuery, routerSolicitation}, {neighborSolicitation, neighborAdvertisement}, {listenerReportV2, listenerReportV2}},
	}
	for _, types := range discovery[d] {
		rules = append(rules, slices.Concat(t.matchFamily(ipv6), icmpv6Types(types.first, types.last), []expr.Any{accept}))
	}
	return append(rules,
		append(etherType(unix.ETH_P_ARP), accept),
		append(t.matchFamily(ipv6), dropBound(ipv6)...),
		append(t.matchFamily(ipv6), accept),
		dropBound(ipv4), // and every other protocol: a frame with a VLAN tag would bypass br_netfilter
	)
}

// matchFamily matches the packets of a family.
func (t linkTable) matchFamily(f family) []expr.Any {
	if t.bridged {
		return etherType([...]uint16{ipv4: unix.ETH_P_IP, ipv6: unix.ETH_P_IPV6}[f])
	}
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: reg0}, &expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: []byte{f.number()}}}
}

func etherType(protocol uint16) []expr.Any {
	const etherTypeAt = 12
	return []expr.Any{
		&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseLLHeader, Offset: etherTypeAt, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: binaryutil.BigEndian.PutUint16(protocol)},
	}
}
