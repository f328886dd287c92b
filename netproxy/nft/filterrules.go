package nft

import (
	"slices"

	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file encodes the rules of the NetworkPolicy table as nftables expressions.

var (
	accept = &expr.Verdict{Kind: expr.VerdictAccept}
	drop   = &expr.Verdict{Kind: expr.VerdictDrop}
)

// ICMPv6 types.
const (
	listenerQuery         = 130
	listenerReport        = 131
	routerSolicitation    = 133
	routerAdvertisement   = 134
	neighborSolicitation  = 135
	neighborAdvertisement = 136
	redirectMessage       = 137
	listenerReportV2      = 143
)

// podAddress loads the address of the pod that a direction's rules protect.
func podAddress(f family, d policyset.Direction, register uint32) expr.Any {
	if d == policyset.Ingress {
		return f.destination(register)
	}
	return f.source(register)
}

// peerAddress loads the address at the other end.
func peerAddress(f family, d policyset.Direction, register uint32) expr.Any {
	if d == policyset.Ingress {
		return f.source(register)
	}
	return f.destination(register)
}

// icmpv6Types matches a range of ICMPv6 types.
func icmpv6Types(first, last byte) []expr.Any {
	return append(ipv6.exprs(ruleset.Over{Proto: unix.IPPROTO_ICMPV6}),
		&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseTransportHeader, Len: 1},
		&expr.Range{Op: expr.CmpOpEq, Register: reg0, FromData: []byte{first}, ToData: []byte{last}})
}

// hookRules returns the rules for every forwarded packet. The first accepts established
// connections and their ICMP errors.
func (f *Filter) hookRules(d policyset.Direction) [][]expr.Any {
	rules := [][]expr.Any{{
		&expr.Ct{Register: reg0, Key: expr.CtKeySTATE}, maskRegister(reg0, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED, 0),
		&expr.Cmp{Op: expr.CmpOpNeq, Register: reg0, Data: nativeUint32(0)}, accept,
	}}
	if f.family == ipv6 {
		// Neighbour discovery between pods on a bridge. A routed packet never has this hop limit.
		const hopLimitAt = 7
		rules = append(rules, slices.Concat(icmpv6Types(neighborSolicitation, neighborAdvertisement), []expr.Any{
			&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: hopLimitAt, Len: 1},
			&expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: []byte{255}}, accept,
		}))
	}
	if d == policyset.Egress {
		// A pod that sent from another address would get that address's rules. Policies must not depend on
		// rp_filter or on the Service table to prevent that. [Links] covers CNI plugins.
		rules = append(rules, slices.Concat(matchFromPodLink(), matchSpoofed(), []expr.Any{drop}))
	}
	return append(rules,
		// Accept a pod's traffic to itself.
		[]expr.Any{f.family.source(reg0), f.family.destination(reg0 + f.family.addrRegisters()), &expr.Lookup{SourceRegister: reg0, SetName: f.selfTrafficSet(d).Name}, accept},
		// Continue in the pod's own chain, if a policy isolates the pod.
		[]expr.Any{podAddress(f.family, d, reg0), &expr.Lookup{SourceRegister: reg0, IsDestRegSet: true, SetName: f.isolatedPodsMap(d).Name}},
	)
}

func (f *Filter) filterExprs(r policyset.Rule) (out []expr.Any) {
	port := &expr.Payload{DestRegister: reg0 + f.family.addrRegisters(), Base: expr.PayloadBaseTransportHeader, Offset: destPortOffset, Len: 2}
	if r.Peers != "" {
		out = append(out, peerAddress(f.family, r.Direction, reg0), &expr.Lookup{SourceRegister: reg0, SetName: r.Peers})
	}
	if r.Block.First.IsValid() {
		out = append(out, peerAddress(f.family, r.Direction, reg0),
			&expr.Range{Op: expr.CmpOpEq, Register: reg0, FromData: r.Block.First.AsSlice(), ToData: r.Block.Last.AsSlice()})
	}
	if r.Proto != 0 {
		out = append(out, f.family.exprs(ruleset.Over{Proto: r.Proto})...)
	}
	if first, last := r.Ports[0], r.Ports[1]; first != 0 {
		put := binaryutil.BigEndian.PutUint16
		out = append(out, port, &expr.Range{Op: expr.CmpOpEq, Register: port.DestRegister, FromData: put(first), ToData: put(last)})
	}
	if r.Named != "" { // a named port: the set has each pod's address with its number for the port
		out = append(out, f.family.destination(reg0), port, &expr.Lookup{SourceRegister: reg0, SetName: r.Named})
	}
	switch {
	case r.Drop:
		return append(out, drop)
	case r.Jump != "":
		return append(out, &expr.Verdict{Kind: expr.VerdictJump, Chain: r.Jump})
	}
	return append(out, accept)
}
