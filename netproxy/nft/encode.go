package nft

import (
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// clients is how many a map of clients knows at the most.
const clients = 1 << 16

// chunk is how many elements go into one message: its attribute of them all
// has 64 KiB at the most, and no element has more than 200 bytes.
const chunk = 320

func concat(types ...nftables.SetDatatype) nftables.SetDatatype {
	return nftables.MustConcatSetType(types...)
}

// bases are the maps that there always are.
var bases = map[ruleset.Map]nftables.Set{
	ruleset.Services: {
		IsMap: true, DataType: nftables.TypeVerdict,
		KeyType: concat(nftables.TypeIPAddr, nftables.TypeInetProto, nftables.TypeInetService),
	},
	ruleset.NodePorts: {IsMap: true, DataType: nftables.TypeVerdict, KeyType: concat(nftables.TypeInetProto, nftables.TypeInetService)},
	ruleset.Slots: {
		IsMap: true, KeyType: nftables.TypeMark, DataType: concat(nftables.TypeIPAddr, nftables.TypeInetService),
		KeyByteOrder: binaryutil.NativeEndian,
	},
	ruleset.Hairpin: {KeyType: concat(nftables.TypeMark, nftables.TypeIPAddr)},
	ruleset.Sticky: {
		IsMap: true, DataType: nftables.TypeMark,
		KeyType: concat(nftables.TypeMark, nftables.TypeIPAddr, nftables.TypeInetService),
	},
}

func setOf(m ruleset.Map) *nftables.Set {
	s := bases[m]
	s.Table, s.Name = table, string(m)
	return &s
}

func storeOf(name string, s ruleset.Store) *nftables.Set {
	return &nftables.Set{
		Table: table, Name: name, IsMap: true, Dynamic: true, HasTimeout: true, Timeout: s.Timeout, Size: clients,
		KeyType: nftables.TypeIPAddr, DataType: concat(nftables.TypeIPAddr, nftables.TypeInetService),
	}
}

// encode adds a change's messages. What others refer to comes before them and
// goes after them.
func (t *Table) encode(conn *nftables.Conn, c ruleset.Change) error {
	if e := c.Chains["prerouting"]; e.Was == nil && e.Is != nil {
		conn.AddTable(table)
		conn.DelTable(table) // what there is of it cannot be gone on with
		conn.AddTable(table)
		for _, m := range slices.Sorted(maps.Keys(bases)) {
			if err := conn.AddSet(setOf(m), nil); err != nil {
				return err
			}
		}
	}
	stores, chains := slices.Sorted(maps.Keys(c.Stores)), slices.Sorted(maps.Keys(c.Chains))
	for _, name := range stores {
		// One with another timeout has another name.
		if e := c.Stores[name]; e.Is != nil && e.Was == nil {
			if err := conn.AddSet(storeOf(name, *e.Is), nil); err != nil {
				return err
			}
		}
	}
	for _, name := range chains {
		if e := c.Chains[name]; e.Is != nil && e.Was == nil {
			conn.AddChain(chainOf(table, name, e.Is.Hook))
		}
	}
	for _, name := range chains {
		e := c.Chains[name]
		if e.Was != nil {
			conn.FlushChain(&nftables.Chain{Table: table, Name: name})
		}
		if e.Is == nil {
			continue
		}
		for _, r := range e.Is.Rules {
			encoded, err := t.exprsOf(r)
			if err != nil {
				return err
			}
			conn.AddRule(&nftables.Rule{
				Table: table, Chain: &nftables.Chain{Table: table, Name: name}, Exprs: encoded,
				UserData: userdata.AppendString(nil, userdata.TypeComment, r.Tag),
			})
		}
	}
	if err := encodeElements(conn, c.Elements); err != nil {
		return err
	}
	for _, name := range chains {
		if c.Chains[name].Is == nil {
			conn.DelChain(&nftables.Chain{Table: table, Name: name})
		}
	}
	for _, name := range stores {
		if c.Stores[name].Is == nil {
			conn.DelSet(&nftables.Set{Table: table, Name: name})
		}
	}
	return nil
}

func chainOf(in *nftables.Table, name string, at ruleset.Hook) *nftables.Chain {
	out := &nftables.Chain{Table: in, Name: name}
	if h, ok := hooks[at]; ok {
		out.Type, out.Hooknum, out.Priority = h.kind, h.hook, h.priority
	}
	return out
}

type hook struct {
	kind     nftables.ChainType
	hook     *nftables.ChainHook
	priority *nftables.ChainPriority
}

var hooks = map[ruleset.Hook]hook{
	ruleset.Prerouting:  {nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest},
	ruleset.Output:      {nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest},
	ruleset.Postrouting: {nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource},

	ruleset.LoopbackPrerouting: {nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityRef(*nftables.ChainPriorityNATDest + 50)},
	ruleset.LoopbackInput:      {nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityRef(*nftables.ChainPriorityNATSource + 50)},
	ruleset.LoopbackOutput:     {nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityRef(*nftables.ChainPriorityNATDest - 10)},
}

func encodeElements(conn *nftables.Conn, edits map[ruleset.Key]ruleset.Edit[ruleset.Value]) error {
	del, add := map[ruleset.Map][]nftables.SetElement{}, map[ruleset.Map][]nftables.SetElement{}
	for k, e := range edits {
		if e.Was != nil {
			del[k.Map] = append(del[k.Map], elementOf(k, *e.Was))
		}
		if e.Is != nil {
			add[k.Map] = append(add[k.Map], elementOf(k, *e.Is))
		}
	}
	maps := []ruleset.Map{ruleset.Services, ruleset.NodePorts, ruleset.Slots, ruleset.Hairpin, ruleset.Sticky}
	for _, m := range maps {
		for part := range slices.Chunk(del[m], chunk) {
			for i := range part { // the key is enough, and a value that was read may be one that cannot be written
				part[i] = nftables.SetElement{Key: part[i].Key}
			}
			if err := conn.SetDeleteElements(setOf(m), part); err != nil {
				return err
			}
		}
	}
	for _, m := range maps {
		for part := range slices.Chunk(add[m], chunk) {
			if err := conn.SetAddElements(setOf(m), part); err != nil {
				return err
			}
		}
	}
	return nil
}

func elementOf(k ruleset.Key, v ruleset.Value) nftables.SetElement {
	e := nftables.SetElement{Key: keyOf(k)}
	switch k.Map {
	case ruleset.Services, ruleset.NodePorts:
		e.VerdictData = &expr.Verdict{Kind: expr.VerdictGoto, Chain: v.Chain}
	case ruleset.Slots:
		e.Val = backendOf(v.Backend)
	case ruleset.Sticky:
		e.Val = native(v.Mark)
	}
	return e
}

// keyOf is a key as the kernel has it: each part begins at a multiple of four.
func keyOf(k ruleset.Key) []byte {
	switch k.Map {
	case ruleset.Services:
		return slices.Concat(k.Addr[:], []byte{k.Proto, 0, 0, 0}, padded(k.Port))
	case ruleset.NodePorts:
		return slices.Concat([]byte{k.Proto, 0, 0, 0}, padded(k.Port))
	case ruleset.Slots:
		return native(k.Mark)
	case ruleset.Hairpin:
		return slices.Concat(native(k.Mark), k.Addr[:])
	default:
		return slices.Concat(native(k.Mark), k.Addr[:], padded(k.Port))
	}
}

func native(v uint32) []byte { return binaryutil.NativeEndian.PutUint32(v) }

func padded(port uint16) []byte { return append(binary.BigEndian.AppendUint16(nil, port), 0, 0) }

func backendOf(b ruleset.Backend) []byte { return append(b.Addr[:], padded(b.Port)...) }

// The registers of four bytes each.
const (
	r0 = unix.NFT_REG32_00 + iota
	r1
	r2
	r3
	r4
)

// Where addresses, protocol and port stand in a packet.
const (
	protoAt = 9
	srcAt   = 12
	dstAt   = 16
	portAt  = 2 // of the header of TCP, UDP and SCTP
)

func (t *Table) exprsOf(r ruleset.Rule) (out []expr.Any, err error) {
	for _, s := range r.Do {
		if _, queues := s.(ruleset.Queue); !queues {
			out = append(out, exprs(s)...)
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

func exprs(s ruleset.Statement) []expr.Any {
	switch s := s.(type) {
	case ruleset.From:
		return within(address(srcAt, r0), s.Prefix, s.Not)
	case ruleset.To:
		return within(address(dstAt, r0), s.Prefix, s.Not)
	case ruleset.Meant:
		return within(&expr.Ct{Register: r0, Key: expr.CtKeyDST}, s.Prefix, false)
	case ruleset.FromMachine:
		return local(&expr.Fib{Register: r0, FlagSADDR: true, ResultADDRTYPE: true}, s.Not)
	case ruleset.ToMachine:
		return local(&expr.Fib{Register: r0, FlagDADDR: true, ResultADDRTYPE: true}, false)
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
		return []expr.Any{loadMark(r0), address(srcAt, r1), &expr.Lookup{SourceRegister: r0, SetName: string(ruleset.Hairpin)}}
	case ruleset.Dispatch:
		proto := &expr.Payload{DestRegister: r1, Base: expr.PayloadBaseNetworkHeader, Offset: protoAt, Len: 1}
		port := &expr.Payload{DestRegister: r2, Base: expr.PayloadBaseTransportHeader, Offset: portAt, Len: 2}
		verdict := &expr.Lookup{SourceRegister: r0, IsDestRegSet: true, SetName: string(s.In)}
		if s.In == ruleset.NodePorts {
			verdict.SourceRegister = r1
			return []expr.Any{proto, port, verdict}
		}
		return []expr.Any{address(dstAt, r0), proto, port, verdict}
	case ruleset.Count:
		return []expr.Any{&expr.Counter{}}
	case ruleset.Pick:
		return []expr.Any{
			&expr.Numgen{Register: r0, Modulus: s.Of, Type: unix.NFT_NG_INCREMENTAL, Offset: s.First},
			setMark(r0),
		}
	case ruleset.Recall:
		return slices.Concat(
			[]expr.Any{address(srcAt, r4), room(r2), lookup(s.Store, r4, r1), &expr.Immediate{Register: r0, Data: native(s.Number)}},
			plain(r0), plain(r1), plain(r2),
			[]expr.Any{lookup(string(ruleset.Sticky), r0, r0), masked(r0, 0xffffffff, s.Xor), setMark(r0)},
		)
	case ruleset.Keep:
		return slices.Concat(learnt(), []expr.Any{dynset(s.Store, unix.NFT_DYNSET_OP_UPDATE)})
	case ruleset.Learn:
		// Updating would keep the backend that there was.
		return slices.Concat(learnt(), []expr.Any{dynset(s.Store, dynsetDelete), dynset(s.Store, unix.NFT_DYNSET_OP_ADD)})
	case ruleset.Forward:
		return []expr.Any{
			loadMark(r0), masked(r0, ruleset.SlotMask, 0), lookup(string(ruleset.Slots), r0, r0),
			&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: r0, RegProtoMin: r1, Specified: true},
		}
	case ruleset.ToPort:
		return toPort(s.Port)
	case ruleset.Reply:
		return reply(s.Not)
	case ruleset.FromPodLink:
		return fromPodLink()
	case ruleset.Translate:
		return translate(s.To)
	case ruleset.SetSource:
		return setAddress(srcAt, s.Addr)
	case ruleset.SetDestination:
		return setAddress(dstAt, s.Addr)
	case ruleset.Masquerade:
		return []expr.Any{&expr.Masq{FullyRandom: true}}
	case ruleset.Marked:
		return markedExprs(s.Mark)
	case ruleset.Reset:
		return []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}
	case ruleset.Unreachable:
		return []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: portUnreachable}}
	case ruleset.Drop:
		return []expr.Any{&expr.Verdict{Kind: expr.VerdictDrop}}
	case ruleset.Return:
		return []expr.Any{&expr.Verdict{Kind: expr.VerdictReturn}}
	case ruleset.Goto:
		return []expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: s.Chain}}
	case ruleset.Jump:
		return []expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: s.Chain}}
	}
	// The statements are ruleset's, and the tests bring each of them here.
	panic(fmt.Sprintf("no expression for a %T", s))
}

const (
	dynsetDelete    = 2 // NFT_DYNSET_OP_DELETE, which the package unix lacks
	portUnreachable = 3 // the code of ICMP
)

func address(at, register uint32) *expr.Payload {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: at, Len: 4}
}

// within compares the address that load puts into r0.
func within(load expr.Any, p netip.Prefix, not bool) []expr.Any {
	mask := binary.BigEndian.AppendUint32(nil, uint32(uint64(0xffffffff)<<(32-p.Bits())))
	return []expr.Any{
		load,
		&expr.Bitwise{SourceRegister: r0, DestRegister: r0, Len: 4, Mask: mask, Xor: make([]byte, 4)},
		&expr.Cmp{Op: equal(not), Register: r0, Data: p.Masked().Addr().AsSlice()},
	}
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

// learnt puts the client into r0 and the backend of the mark's slot behind it.
func learnt() []expr.Any {
	return slices.Concat(
		[]expr.Any{loadMark(r3), loadMark(r4), masked(r4, ruleset.SlotMask, 0), room(r2), lookup(string(ruleset.Slots), r4, r1)},
		plain(r1), plain(r2),
		[]expr.Any{setMark(r3), address(srcAt, r0)},
	)
}

// plain takes what is in a register to the connection's mark and back, and
// changes nothing by it but what the command nft believes: it aborts when it has
// to list a key or a value of which a map gave a part.
func plain(register uint32) []expr.Any { return []expr.Any{setMark(register), loadMark(register)} }

// room is for the second half of what a map gives: nft knows of the first alone.
func room(register uint32) *expr.Immediate {
	return &expr.Immediate{Register: register, Data: make([]byte, 4)}
}

func dynset(store string, op uint32) *expr.Dynset {
	return &expr.Dynset{SrcRegKey: r0, SrcRegData: r1, SetName: store, Operation: op}
}
