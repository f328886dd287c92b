package nft

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file encodes a change of the Service table as nftables messages. In each edit, Was is the old value and
// Is the new one; nil means absent. A "store" is a session affinity map.

// maxAffinityClients is the capacity of a session affinity map.
const maxAffinityClients = 1 << 16

// elementsPerMessage is the number of elements in one message. Their attribute is limited to 64 KiB, and the
// largest element, an IPv6 Service address with the longest chain name, has 180 bytes.
const elementsPerMessage = 320

func concat(types ...nftables.SetDatatype) nftables.SetDatatype {
	return nftables.MustConcatSetType(types...)
}

// baseMaps has, for each family, the maps that always exist.
var baseMaps = [...]map[ruleset.Map]nftables.Set{ipv4: ipv4.baseMaps(), ipv6: ipv6.baseMaps()}

func (f family) baseMaps() map[ruleset.Map]nftables.Set {
	return map[ruleset.Map]nftables.Set{
		ruleset.Services:  {IsMap: true, DataType: nftables.TypeVerdict, KeyType: concat(f.addrType(), nftables.TypeInetProto, nftables.TypeInetService)},
		ruleset.NodePorts: {IsMap: true, DataType: nftables.TypeVerdict, KeyType: concat(nftables.TypeInetProto, nftables.TypeInetService)},
		ruleset.Slots:     {IsMap: true, KeyType: nftables.TypeMark, DataType: f.backendType(), KeyByteOrder: binaryutil.NativeEndian},
		ruleset.Hairpin:   {KeyType: concat(nftables.TypeMark, f.addrType())},
	}
}

func (f family) backendType() nftables.SetDatatype {
	return concat(f.addrType(), nftables.TypeInetService)
}

func (t *Table) baseMap(m ruleset.Map) *nftables.Set {
	s := baseMaps[t.family][m]
	s.Table, s.Name = t.table, string(m)
	return &s
}

func (t *Table) affinityMap(name string, s ruleset.Store) *nftables.Set {
	return &nftables.Set{
		Table: t.table, Name: name, IsMap: true, Dynamic: true, HasTimeout: true, Timeout: s.Timeout, Size: maxAffinityClients,
		KeyType: t.family.addrType(), DataType: nftables.TypeMark,
	}
}

// encode adds the netlink messages for c. Chains and sets are created before, and deleted after, the rules
// and elements that refer to them.
func (t *Table) encode(conn *nftables.Conn, c ruleset.Change) error {
	table := t.table
	// Every table has this chain, so a change that creates it builds the table from scratch.
	if e := c.Chains["prerouting"]; e.Was == nil && e.Is != nil {
		conn.AddTable(table) // so that DelTable succeeds if the table is missing
		conn.DelTable(table) // discard any irreparable remains
		conn.AddTable(table)
		for _, m := range slices.Sorted(maps.Keys(baseMaps[t.family])) {
			if err := conn.AddSet(t.baseMap(m), nil); err != nil {
				return err
			}
		}
	}
	stores := slices.Sorted(maps.Keys(c.Stores))
	chains := slices.Sorted(maps.Keys(c.Chains))
	for _, name := range stores {
		// A store is never updated, because its name includes its timeout.
		if e := c.Stores[name]; e.Is != nil && e.Was == nil {
			if err := conn.AddSet(t.affinityMap(name, *e.Is), nil); err != nil {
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
				UserData: encodeTag(r.Tag),
			})
		}
	}
	if err := t.encodeElements(conn, c.Elements); err != nil {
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
		out.Type = h.kind
		out.Hooknum = h.hook
		out.Priority = h.priority
	}
	return out
}

type hook struct {
	kind     nftables.ChainType
	hook     *nftables.ChainHook
	priority *nftables.ChainPriority
}

// firstNATPriority is the lowest priority that the kernel accepts for a NAT chain.
const firstNATPriority = -199

// hooks has the attachment point of each base chain. The offsets only order the chains at one hook: a lower
// priority runs first.
var hooks = map[ruleset.Hook]hook{
	ruleset.Prerouting:  {nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest},
	ruleset.Output:      {nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityNATDest},
	ruleset.Postrouting: {nftables.ChainTypeNAT, nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource},

	ruleset.DNSPrerouting:     {nftables.ChainTypeNAT, nftables.ChainHookPrerouting, nftables.ChainPriorityRef(firstNATPriority)},
	ruleset.DNSOutput:         {nftables.ChainTypeNAT, nftables.ChainHookOutput, nftables.ChainPriorityRef(firstNATPriority)},
	ruleset.BeforeInputFilter: {nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityRef(*nftables.ChainPriorityFilter - 1)},
	ruleset.AfterInputFilter:  {nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityRef(*nftables.ChainPriorityFilter + 1)},

	ruleset.LoopbackPrerouting: {nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityRef(*nftables.ChainPriorityNATDest + 50)},
	ruleset.LoopbackInput:      {nftables.ChainTypeFilter, nftables.ChainHookInput, nftables.ChainPriorityRef(*nftables.ChainPriorityNATSource + 50)},
	ruleset.LoopbackOutput:     {nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityRef(*nftables.ChainPriorityNATDest - 10)},
	ruleset.BeforeOutputFilter: {nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityRef(*nftables.ChainPriorityFilter - 1)},
	ruleset.AfterOutputFilter:  {nftables.ChainTypeFilter, nftables.ChainHookOutput, nftables.ChainPriorityRef(*nftables.ChainPriorityFilter + 1)},
	ruleset.SourceCheck:        {nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityRaw},
	ruleset.AfterMasquerade:    {nftables.ChainTypeFilter, nftables.ChainHookPostrouting, nftables.ChainPriorityRef(*nftables.ChainPriorityNATSource + 60)},
	ruleset.TunnelGuard:        {nftables.ChainTypeFilter, nftables.ChainHookPrerouting, nftables.ChainPriorityRef(*nftables.ChainPriorityNATDest + 60)},
}

func (t *Table) encodeElements(conn *nftables.Conn, edits map[ruleset.Key]ruleset.Edit[ruleset.Value]) error {
	del, add := map[ruleset.Map][]nftables.SetElement{}, map[ruleset.Map][]nftables.SetElement{}
	for k, e := range edits {
		if e.Was != nil {
			del[k.Map] = append(del[k.Map], elementOf(k, *e.Was))
		}
		if e.Is != nil {
			add[k.Map] = append(add[k.Map], elementOf(k, *e.Is))
		}
	}
	maps := []ruleset.Map{ruleset.Services, ruleset.NodePorts, ruleset.Slots, ruleset.Hairpin}
	for _, m := range maps {
		for part := range slices.Chunk(del[m], elementsPerMessage) {
			for i := range part { // the key suffices, and a value that another program wrote may not be encodable
				part[i] = nftables.SetElement{Key: part[i].Key}
			}
			if err := conn.SetDeleteElements(t.baseMap(m), part); err != nil {
				return err
			}
		}
	}
	for _, m := range maps {
		for part := range slices.Chunk(add[m], elementsPerMessage) {
			if err := conn.SetAddElements(t.baseMap(m), part); err != nil {
				return err
			}
		}
	}
	return nil
}

func elementOf(k ruleset.Key, v ruleset.Value) nftables.SetElement {
	e := nftables.SetElement{Key: encodeKey(k)}
	switch k.Map {
	case ruleset.Services, ruleset.NodePorts:
		e.VerdictData = &expr.Verdict{Kind: expr.VerdictGoto, Chain: v.Chain}
	case ruleset.Slots:
		e.Val = encodeBackend(v.Backend)
	}
	return e
}

// encodeKey encodes a key for the kernel, with each field padded to a multiple of four bytes.
func encodeKey(k ruleset.Key) []byte {
	switch k.Map {
	case ruleset.Services:
		return slices.Concat(k.Addr.Bytes(), []byte{k.Proto, 0, 0, 0}, paddedPort(k.Port))
	case ruleset.NodePorts:
		return slices.Concat([]byte{k.Proto, 0, 0, 0}, paddedPort(k.Port))
	case ruleset.Slots:
		return nativeUint32(k.Mark)
	default: // Hairpin
		return slices.Concat(nativeUint32(k.Mark), k.Addr.Bytes())
	}
}

func nativeUint32(v uint32) []byte { return binaryutil.NativeEndian.PutUint32(v) }

func paddedPort(port uint16) []byte { return append(binary.BigEndian.AppendUint16(nil, port), 0, 0) }

func encodeBackend(b ruleset.Backend) []byte {
	return slices.Concat(b.Addr.Bytes(), paddedPort(b.Port))
}
