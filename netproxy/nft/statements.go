package nft

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// The first registers, of four bytes each. An IPv6 address fills four of them.
const (
	r0 = unix.NFT_REG32_00 + iota
	r1
)

// portAt is the offset of the destination port in the headers of TCP, UDP and SCTP.
const portAt = 2

func (t *Table) exprsOf(r ruleset.Rule) (out []expr.Any, err error) {
	for _, s := range r.Do {
		if _, queues := s.(ruleset.Queue); !queues {
			out = append(out, t.family.exprs(s)...)
			continue
		}
		queue, err := t.queueExpression()
		if err != nil {
			return nil, err
		}
		out = append(out, queue)
	}
	return out, nil
}

func (f family) exprs(s ruleset.Statement) []expr.Any {
	switch s := s.(type) {
	case ruleset.From:
		return f.within(f.source(r0), s.Prefix, s.Not)
	case ruleset.To:
		return f.within(f.destination(r0), s.Prefix, s.Not)
	case ruleset.Meant:
		return f.within(&expr.Ct{Register: r0, Key: expr.CtKeyDST}, s.Prefix, false)
	case ruleset.FromMachine:
		return local(&expr.Fib{Register: r0, FlagSADDR: true, ResultADDRTYPE: true}, s.Not)
	case ruleset.ToMachine:
		return local(&expr.Fib{Register: r0, FlagDADDR: true, ResultADDRTYPE: true}, s.Not)
	case ruleset.Over:
		return []expr.Any{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: r0},
			&expr.Cmp{Op: expr.CmpOpEq, Register: r0, Data: []byte{s.Proto}},
		}
	case ruleset.Tagged:
		return []expr.Any{
			loadMark(r0), masked(r0, ruleset.TagMask, 0),
			&expr.Cmp{Op: expr.CmpOpEq, Register: r0, Data: native(s.Tag)},
		}
	case ruleset.Returns:
		return []expr.Any{loadMark(r0), f.source(r1), &expr.Lookup{SourceRegister: r0, SetName: string(ruleset.Hairpin)}}
	case ruleset.Dispatch:
		return f.dispatch(s.In)
	case ruleset.Count:
		return []expr.Any{&expr.Counter{}}
	case ruleset.Pick:
		return []expr.Any{
			&expr.Numgen{Register: r0, Modulus: s.Of, Type: unix.NFT_NG_INCREMENTAL, Offset: s.First},
			setMark(r0),
		}
	case ruleset.Recall:
		return []expr.Any{f.source(r0), lookup(s.Store, r0, r0), setMark(r0)}
	case ruleset.MarkIs:
		return []expr.Any{loadMark(r0), &expr.Cmp{Op: expr.CmpOpEq, Register: r0, Data: native(s.Mark)}}
	case ruleset.Keep:
		return f.changeClient(unix.NFT_DYNSET_OP_UPDATE, s.Store, s.ID)
	case ruleset.Learn:
		// An update would keep the previous backend.
		return slices.Concat(f.changeClient(dynsetDelete, s.Store, s.ID), f.changeClient(unix.NFT_DYNSET_OP_ADD, s.Store, s.ID))
	case ruleset.Forward:
		return []expr.Any{loadMark(r0), masked(r0, ruleset.SlotMask, 0), lookup(string(ruleset.Slots), r0, r0), f.dnat()}
	case ruleset.ToPort:
		return toPort(s.Port)
	case ruleset.Reply:
		return reply(s.Not)
	case ruleset.FromPodLink:
		return fromPodLink()
	case ruleset.Spoofed:
		return spoofed()
	case ruleset.FromNetwork:
		return fromNetwork()
	case ruleset.Translated:
		return translated(s.Not)
	case ruleset.Translate:
		return f.translate(s.To)
	case ruleset.SetSource:
		return setAddress(layouts[ipv4].srcAt, s.Addr)
	case ruleset.SetDestination:
		return setAddress(layouts[ipv4].dstAt, s.Addr)
	case ruleset.Masquerade:
		return []expr.Any{&expr.Masq{FullyRandom: true}}
	case ruleset.Marked:
		return markedExprs(s.Mark)
	case ruleset.Reset:
		return []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}
	case ruleset.Unreachable:
		return []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: layouts[f].portUnreachable}}
	case ruleset.Drop:
		return []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}
	case ruleset.Return:
		return []expr.Any{&expr.Verdict{Kind: expr.VerdictReturn}}
	case ruleset.Goto:
		return []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: s.Chain}}
	case ruleset.Jump:
		return []expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: s.Chain}}
	}
	// Unreachable: only package ruleset defines statements, and the tests encode each type.
	panic(fmt.Sprintf("no expression for a %T", s))
}

const dynsetDelete = 2 // NFT_DYNSET_OP_DELETE, which package unix lacks

// within compares the address that load puts into r0.
func (f family) within(load expr.Any, p netip.Prefix, not bool) []expr.Any {
	return []expr.Any{
		load,
		&expr.Bitwise{SourceRegister: r0, DestRegister: r0, Len: f.bytes(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen()), Xor: make([]byte, f.bytes())},
		&expr.Cmp{Op: equal(not), Register: r0, Data: p.Masked().Addr().AsSlice()},
	}
}

func (f family) dispatch(in ruleset.Map) []expr.Any {
	protocol := r0 + f.words()
	port := &expr.Payload{DestRegister: protocol + 1, Base: expr.PayloadBaseTransportHeader, Offset: portAt, Len: 2}
	if in == ruleset.NodePorts {
		return []expr.Any{f.protocol(protocol), port, lookup(string(in), protocol, unix.NFT_REG_VERDICT)}
	}
	return []expr.Any{f.destination(r0), f.protocol(protocol), port, lookup(string(in), r0, unix.NFT_REG_VERDICT)}
}

// dnat translates the destination to the address in r0 and the port that follows it.
func (f family) dnat() *expr.NAT {
	return &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f.number()), RegAddrMin: r0, RegProtoMin: r0 + f.words(), Specified: true}
}

func local(load *expr.Fib, not bool) []expr.Any {
	return []expr.Any{load, &expr.Cmp{Op: equal(not), Register: r0, Data: native(unix.RTN_LOCAL)}}
}

func equal(not bool) expr.CmpOp {
	if not {
		return expr.CmpOpNeq
	}
	return expr.CmpOpEq
}

func loadMark(register uint32) *expr.Ct { return &expr.Ct{Register: register, Key: expr.CtKeyMARK} }

func setMark(register uint32) *expr.Ct {
	return &expr.Ct{Register: register, SourceRegister: true, Key: expr.CtKeyMARK}
}

func masked(register, mask, xor uint32) *expr.Bitwise {
	return &expr.Bitwise{SourceRegister: register, DestRegister: register, Len: 4, Mask: native(mask), Xor: native(xor)}
}

func lookup(name string, from, to uint32) *expr.Lookup {
	return &expr.Lookup{SourceRegister: from, DestRegister: to, IsDestRegSet: true, SetName: name}
}

// changeClient applies op to the element of a store that maps the packet's source to a backend's ID.
func (f family) changeClient(op uint32, store string, id uint32) []expr.Any {
	value := r0 + f.words()
	return []expr.Any{
		f.source(r0), &expr.Immediate{Register: value, Data: native(id)},
		&expr.Dynset{SrcRegKey: r0, SrcRegData: value, SetName: store, Operation: op},
	}
}
