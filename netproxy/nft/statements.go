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
	reg0 = unix.NFT_REG32_00 + iota
	reg1
)

// destPortOffset is the offset of the destination port in the headers of TCP, UDP and SCTP.
const destPortOffset = 2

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

// exprs translates one match or action of package ruleset into nftables expressions. That package documents
// what each statement means.
func (f family) exprs(s ruleset.Statement) []expr.Any {
	switch s := s.(type) {
	case ruleset.From:
		return f.matchPrefix(f.source(reg0), s.Prefix, s.Not)
	case ruleset.To:
		return f.matchPrefix(f.destination(reg0), s.Prefix, s.Not)
	case ruleset.Meant:
		return f.matchPrefix(&expr.Ct{Register: reg0, Key: expr.CtKeyDST}, s.Prefix, false)
	case ruleset.FromMachine:
		return matchLocalAddress(&expr.Fib{Register: reg0, FlagSADDR: true, ResultADDRTYPE: true}, s.Not)
	case ruleset.ToMachine:
		return matchLocalAddress(&expr.Fib{Register: reg0, FlagDADDR: true, ResultADDRTYPE: true}, s.Not)
	case ruleset.Over:
		return []expr.Any{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg0},
			&expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: []byte{s.Proto}},
		}
	case ruleset.Tagged:
		return []expr.Any{
			loadMark(reg0), maskRegister(reg0, ruleset.TagMask, 0),
			&expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: nativeUint32(s.Tag)},
		}
	case ruleset.Returns:
		return []expr.Any{loadMark(reg0), f.source(reg1), &expr.Lookup{SourceRegister: reg0, SetName: string(ruleset.Hairpin)}}
	case ruleset.Dispatch:
		return f.dispatch(s.In)
	case ruleset.Count:
		return []expr.Any{&expr.Counter{}}
	case ruleset.Pick:
		return []expr.Any{
			&expr.Numgen{Register: reg0, Modulus: s.Of, Type: unix.NFT_NG_INCREMENTAL, Offset: s.First},
			setMark(reg0),
		}
	case ruleset.Recall:
		return []expr.Any{f.source(reg0), lookup(s.Store, reg0, reg0), setMark(reg0)}
	case ruleset.MarkIs:
		return []expr.Any{loadMark(reg0), &expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: nativeUint32(s.Mark)}}
	case ruleset.Keep:
		return f.changeClient(unix.NFT_DYNSET_OP_UPDATE, s.Store, s.ID)
	case ruleset.Learn:
		// An update would keep the previous backend.
		return slices.Concat(f.changeClient(dynsetDelete, s.Store, s.ID), f.changeClient(unix.NFT_DYNSET_OP_ADD, s.Store, s.ID))
	case ruleset.Forward:
		return []expr.Any{loadMark(reg0), maskRegister(reg0, ruleset.SlotMask, 0), lookup(string(ruleset.Slots), reg0, reg0), f.dnat()}
	case ruleset.ToPort:
		return matchDestinationPort(s.Port)
	case ruleset.MasqueradedTo:
		return slices.Concat(matchSourcePort(s.Port), matchReply(true), matchStatus(statusSNAT, false))
	case ruleset.Reply:
		return matchReply(s.Not)
	case ruleset.FromPodLink:
		return matchFromPodLink()
	case ruleset.Spoofed:
		return matchSpoofed()
	case ruleset.FromNetwork:
		return matchFromNetwork()
	case ruleset.Translated:
		return matchTranslated(s.Not)
	case ruleset.Translate:
		return f.translate(s.To)
	case ruleset.TranslateAddress:
		return []expr.Any{
			&expr.Immediate{Register: reg0, Data: s.To.Bytes()},
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f.number()), RegAddrMin: reg0},
		}
	case ruleset.SetSource:
		return setAddress(layouts[ipv4].srcAt, s.Addr)
	case ruleset.SetDestination:
		return setAddress(layouts[ipv4].dstAt, s.Addr)
	case ruleset.SetPort:
		return setDestinationPort(s)
	case ruleset.Masquerade:
		return []expr.Any{&expr.Masq{FullyRandom: true}}
	case ruleset.MirrorSource:
		return []expr.Any{f.destination(reg0), &expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(f.number()), RegAddrMin: reg0}}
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

// matchPrefix compares the address that load puts into reg0.
func (f family) matchPrefix(load expr.Any, p netip.Prefix, not bool) []expr.Any {
	return []expr.Any{
		load,
		&expr.Bitwise{SourceRegister: reg0, DestRegister: reg0, Len: f.addrLen(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen()), Xor: make([]byte, f.addrLen())},
		&expr.Cmp{Op: compareOp(not), Register: reg0, Data: p.Masked().Addr().AsSlice()},
	}
}

// dispatch looks up the packet's destination in a verdict map, and continues in the chain that it finds.
func (f family) dispatch(in ruleset.Map) []expr.Any {
	protocol := reg0 + f.addrRegisters() // the fields of the key are in consecutive registers
	port := &expr.Payload{DestRegister: protocol + 1, Base: expr.PayloadBaseTransportHeader, Offset: destPortOffset, Len: 2}
	if in == ruleset.NodePorts {
		return []expr.Any{f.protocol(protocol), port, lookup(string(in), protocol, unix.NFT_REG_VERDICT)}
	}
	return []expr.Any{f.destination(reg0), f.protocol(protocol), port, lookup(string(in), reg0, unix.NFT_REG_VERDICT)}
}

// dnat translates the destination to the address in reg0 and the port that follows it.
func (f family) dnat() *expr.NAT {
	return &expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(f.number()), RegAddrMin: reg0, RegProtoMin: reg0 + f.addrRegisters(), Specified: true}
}

func matchLocalAddress(load *expr.Fib, not bool) []expr.Any {
	return []expr.Any{load, &expr.Cmp{Op: compareOp(not), Register: reg0, Data: nativeUint32(unix.RTN_LOCAL)}}
}

func compareOp(not bool) expr.CmpOp {
	if not {
		return expr.CmpOpNeq
	}
	return expr.CmpOpEq
}

func loadMark(register uint32) *expr.Ct { return &expr.Ct{Register: register, Key: expr.CtKeyMARK} }

func setMark(register uint32) *expr.Ct {
	return &expr.Ct{Register: register, SourceRegister: true, Key: expr.CtKeyMARK}
}

func maskRegister(register, mask, xor uint32) *expr.Bitwise {
	return &expr.Bitwise{SourceRegister: register, DestRegister: register, Len: 4, Mask: nativeUint32(mask), Xor: nativeUint32(xor)}
}

func lookup(name string, from, to uint32) *expr.Lookup {
	return &expr.Lookup{SourceRegister: from, DestRegister: to, IsDestRegSet: true, SetName: name}
}

// changeClient applies op to the element of a session affinity map that maps the packet's source to a backend's ID.
func (f family) changeClient(op uint32, store string, id uint32) []expr.Any {
	value := reg0 + f.addrRegisters()
	return []expr.Any{
		f.source(reg0), &expr.Immediate{Register: value, Data: nativeUint32(id)},
		&expr.Dynset{SrcRegKey: reg0, SrcRegData: value, SetName: store, Operation: op},
	}
}
