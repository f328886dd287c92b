package nft

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// Links restricts the host's ends of the veth pairs from CNI plugins. A pod sends only from its own addresses
// (linksources.go), and an isolated pod uses only those that NetworkPolicies cover. It has a table of the family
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
		return errors.Join(t.encodeSourceCheck(conn, links), t.encodeIsolation(conn, links))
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

// addSet adds a set with the keys of each link.
func addSet(conn *nftables.Conn, set *nftables.Set, links []policyset.Link, keys func(policyset.Link) [][]byte) error {
	var elements []nftables.SetElement
	for _, l := range links {
		for _, key := range keys(l) {
			elements = append(elements, nftables.SetElement{Key: key})
		}
	}
	return errors.Join(conn.AddSet(set, nil), updateElements(conn, set, nil, elements))
}

func nameKeys(l policyset.Link) [][]byte { return [][]byte{linkName(l)} }

// addressKeys pairs a link's name with each of addrs that is of the family.
func (f family) addressKeys(l policyset.Link, addrs []netip.Addr) (keys [][]byte) {
	for _, addr := range addrs {
		if addr.IsValid() && f.has(addr) {
			keys = append(keys, append(linkName(l), addr.AsSlice()...))
		}
	}
	return keys
}

// encodeIsolation adds a chain for each direction in which a pod is isolated.
func (t linkTable) encodeIsolation(conn *nftables.Conn, links []policyset.Link) (err error) {
	for _, d := range policyset.Directions {
		isolated := slices.DeleteFunc(slices.Clone(links), func(l policyset.Link) bool { return !l.Isolated[d] })
		if len(isolated) == 0 {
			continue
		}
		err = errors.Join(err, addSet(conn, t.isolated(d), isolated, nameKeys))
		for _, f := range []family{ipv4, ipv6} {
			err = errors.Join(err, addSet(conn, t.addresses(d, f), isolated, func(l policyset.Link) [][]byte { return f.addressKeys(l, l.Addrs[:]) }))
		}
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

// afterLinkName is the next free register after a link's name in reg0.
const afterLinkName = reg0 + unix.IFNAMSIZ/unix.NFT_REG32_SIZE

func (t linkTable) nameSet(name string) *nftables.Set {
	return &nftables.Set{Table: t.table, Name: name, KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian}
}

// pairSet returns a set of link names, each with an address.
func (t linkTable) pairSet(name string, address nftables.SetDatatype) *nftables.Set {
	return &nftables.Set{Table: t.table, Name: name, KeyType: concat(nftables.TypeIFName, address)}
}

// isolated is the set of the links whose pods are isolated in a direction.
func (t linkTable) isolated(d policyset.Direction) *nftables.Set {
	return t.nameSet("isolated-" + d.String())
}

// addresses is the set of each of those links with its pod's address.
func (t linkTable) addresses(d policyset.Direction, f family) *nftables.Set {
	return t.pairSet(fmt.Sprintf("addresses-%s-%s", d, f), f.addrType())
}

func inSet(set *nftables.Set) expr.Any { return &expr.Lookup{SourceRegister: reg0, SetName: set.Name} }

func notInSet(set *nftables.Set) expr.Any {
	return &expr.Lookup{SourceRegister: reg0, SetName: set.Name, Invert: true}
}

// rules returns the rules of one direction. They accept an isolated pod's own addresses and drop the rest.
// On a bridge, ARP, IPv6 neighbour discovery and a DHCP client's broadcasts pass too.
func (t linkTable) rules(d policyset.Direction) (rules [][]expr.Any) {
	link := &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg0} // loads the name of the pod's link
	if d == policyset.Ingress {
		link.Key = expr.MetaKeyOIFNAME
	}
	dropIsolated := []expr.Any{link, inSet(t.isolated(d)), drop}
	rules = append(rules, []expr.Any{link, notInSet(t.isolated(d)), accept})
	for _, f := range []family{ipv4, ipv6} {
		rules = append(rules, append(t.matchFamily(f), link, podAddress(f, d, afterLinkName), inSet(t.addresses(d, f)), accept))
	}
	if !t.bridged {
		return append(rules, dropIsolated)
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
		append(t.matchDHCPBroadcast(d), accept),
		dropIsolated, // in every protocol: a frame with a VLAN tag would bypass br_netfilter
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
