package nft

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// A family's table exists while a pod has host ports in that family:
//
//	chain prerouting, output   traffic to the node's own addresses, except cluster DNS and ::1 → ports
//	chain ports                return for the set excluded (excluded.go); a rule for each host port: dnat to the pod
//	chain postrouting          masquerade what came from 127.0.0.0/8 → hairpin
//	chain hairpin              a rule for each such pod: masquerade what it sends to itself
//
// A pod's rules are tagged with the pod's ID, and the base rules with the cluster DNS address.
const (
	portsChain   = "ports"
	hairpinChain = "hairpin"
)

func (t *portsTable) chain(name string) *nftables.Chain {
	return &nftables.Chain{Table: t.table, Name: name}
}

// baseRules returns the rules of the base chains, which jump to the pods' rules.
func (t *portsTable) baseRules(p container.Published) map[ruleset.Hook][][]expr.Any {
	toNode := t.exprs(ruleset.ToMachine{})
	except := func(p netip.Prefix) { toNode = append(toNode, t.exprs(ruleset.To{Prefix: p, Not: true})...) }
	if p.DNS.IsValid() { // it is on lo, but is not a node address to clients
		except(hostPrefix(p.DNS))
	}
	var postrouting [][]expr.Any
	fromLoopback := ipv4.exprs(ruleset.From{Prefix: loopback})
	switch {
	case t.family == ipv6: // IPv6 has no route_localnet, so loopback traffic cannot be forwarded to a pod
		for _, p := range ruleset.Unroutable(clusternet.IPv6) {
			except(p)
		}
	case p.CNI: // the names of the pods' links are unknown, so match translated connections instead
		postrouting = append(postrouting, slices.Concat(fromLoopback, matchTranslated(false), t.exprs(ruleset.To{Prefix: loopback, Not: true}), []expr.Any{&expr.Masq{}}))
	default:
		postrouting = append(postrouting, append(fromLoopback,
			&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: reg0},
			&expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: []byte(container.LinkPrefix)}, // compares only the prefix
			&expr.Masq{},
		))
	}
	dispatch := [][]expr.Any{append(toNode, t.exprs(ruleset.Jump{Chain: portsChain})...)}
	return map[ruleset.Hook][][]expr.Any{
		ruleset.Prerouting: dispatch, ruleset.Output: dispatch,
		ruleset.Postrouting: append(postrouting, t.exprs(ruleset.Jump{Chain: hairpinChain})),
	}
}

// addBase adds the table, its chains and [portsTable.baseRules], which replace those that exist.
func (t *portsTable) addBase(conn *nftables.Conn, p container.Published, exists bool) {
	conn.AddTable(t.table)
	for _, name := range []string{portsChain, hairpinChain} {
		conn.AddChain(t.chain(name))
	}
	base := t.baseRules(p)
	for _, h := range slices.Sorted(maps.Keys(base)) {
		chain := conn.AddChain(chainOf(t.table, h.String(), h))
		if exists {
			conn.FlushChain(chain)
		}
		for _, do := range base[h] {
			t.addRule(conn, h.String(), baseTag(p.DNS), do)
		}
	}
}

// addPorts adds the rules of a pod.
func (t *portsTable) addPorts(conn *nftables.Conn, p container.Published) {
	for _, port := range p.Ports {
		t.addRule(conn, portsChain, portTag(p), t.portRule(p, port))
	}
	if len(p.Ports) > 0 {
		t.addRule(conn, hairpinChain, portTag(p),
			t.exprs(ruleset.From{Prefix: hostPrefix(p.Addr)}), t.exprs(ruleset.To{Prefix: hostPrefix(p.Addr)}), []expr.Any{&expr.Masq{}})
	}
}

func (t *portsTable) addRule(conn *nftables.Conn, chain, tag string, do ...[]expr.Any) {
	conn.AddRule(&nftables.Rule{Table: t.table, Chain: t.chain(chain), UserData: []byte(tag), Exprs: slices.Concat(do...)})
}

var protocols = map[string]byte{"": unix.IPPROTO_TCP, "TCP": unix.IPPROTO_TCP, "UDP": unix.IPPROTO_UDP, "SCTP": unix.IPPROTO_SCTP}

var loopback = netip.MustParsePrefix("127.0.0.0/8")

func hasHostIP(p container.HostPort) bool { return p.HostIP.IsValid() && !p.HostIP.IsUnspecified() }

// isDNS reports whether p asks for port 53 on all addresses.
func isDNS(p container.HostPort) bool { return p.HostPort == ruleset.DNSPort && !hasHostIP(p) }

// portRule returns the DNAT rule of one host port. Port 53 on all addresses spares the loopback addresses on
// which the host's own resolver may listen.
func (t *portsTable) portRule(pod container.Published, p container.HostPort) []expr.Any {
	var to []expr.Any
	switch {
	case hasHostIP(p):
		to = t.exprs(ruleset.To{Prefix: hostPrefix(p.HostIP)})
	case !isDNS(p) || t.family != ipv4: // all of the node's addresses
	case pod.HostResolver:
		to = t.exprs(ruleset.To{Prefix: loopback, Not: true})
	default: // stub resolvers use the other loopback addresses, such as 127.0.0.53
		to = []expr.Any{t.destination(reg0), &expr.Range{Op: expr.CmpOpNeq, Register: reg0, FromData: []byte{127, 0, 0, 2}, ToData: []byte{127, 255, 255, 255}}}
	}
	addr, _ := ruleset.AddrOf(pod.Addr) // valid, because the pod has ports in this family
	return slices.Concat(t.exprs(ruleset.Over{Proto: protocols[p.Protocol]}), to, matchDestinationPort(p.HostPort), t.translate(ruleset.Backend{Addr: addr, Port: p.ContainerPort}))
}

// hostPrefix returns the prefix that contains only a.
func hostPrefix(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }
