package nft

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// Filter implements [netproxy.Filter]. It writes the table that enforces NetworkPolicies.
type Filter struct {
	socket
	table *nftables.Table
}

// NewFilter is [NewFilterOf] for IPv4.
func NewFilter(ns int) *Filter { return NewFilterOf(ns, clusternet.IPv4) }

// NewFilterOf returns one family's filter in a network namespace, given as with [NewOf].
func NewFilterOf(ns int, f clusternet.Family) *Filter {
	return &Filter{socket{ns: ns, family: family(f), name: filterName}, family(f).table(filterName)}
}

// Change implements [netproxy.Filter]. A nil previous re-creates the table, and a nil desired deletes it.
func (f *Filter) Change(_ context.Context, previous, desired *policyset.Rules) error {
	return f.transact(func(conn *nftables.Conn) error {
		if previous == nil || desired == nil {
			conn.AddTable(f.table) // so that DelTable succeeds if the table is missing
			conn.DelTable(f.table)
		}
		if desired == nil {
			return nil
		}
		if previous == nil {
			if err := f.encodeHooks(conn); err != nil {
				return err
			}
			previous = &policyset.Rules{}
		}
		f.encodeTunnelSource(conn, previous.ProxyCIDR, desired.ProxyCIDR)
		return f.encodeFilter(conn, previous, desired)
	})
}

// isolatedPodsMap returns the map from an isolated pod's address to its chain.
func (f *Filter) isolatedPodsMap(d policyset.Direction) *nftables.Set {
	return &nftables.Set{Table: f.table, Name: "pods-" + d.String(), IsMap: true, KeyType: f.family.addrType(), DataType: nftables.TypeVerdict}
}

// selfTrafficSet returns the set of (address, address) pairs of isolated pods. Traffic from a pod to itself
// through a Service is always allowed.
func (f *Filter) selfTrafficSet(d policyset.Direction) *nftables.Set {
	return &nftables.Set{Table: f.table, Name: "self-" + d.String(), KeyType: concat(f.family.addrType(), f.family.addrType())}
}

func (f *Filter) peerSet(name string, s policyset.Set) *nftables.Set {
	set := &nftables.Set{Table: f.table, Name: name, KeyType: f.family.addrType()}
	if s.WithPorts {
		set.KeyType = concat(f.family.addrType(), nftables.TypeInetService)
	}
	return set
}

// encodeHooks adds the base chains, which run after Service translation. Each direction has its own,
// so that a packet that one accepts still passes through the other.
func (f *Filter) encodeHooks(conn *nftables.Conn) error {
	conn.AddTable(f.table)
	for _, d := range policyset.Directions {
		if err := errors.Join(conn.AddSet(f.isolatedPodsMap(d), nil), conn.AddSet(f.selfTrafficSet(d), nil)); err != nil {
			return err
		}
		chain := conn.AddChain(&nftables.Chain{
			Table: f.table, Name: "forward-" + d.String(),
			Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter,
		})
		for _, exprs := range f.hookRules(d) {
			conn.AddRule(&nftables.Rule{Table: f.table, Chain: chain, Exprs: exprs})
		}
	}
	return nil
}

// encodeFilter adds the messages that turn previous into desired. Chains and sets are created before, and deleted
// after, the rules and elements that refer to them.
func (f *Filter) encodeFilter(conn *nftables.Conn, previous, desired *policyset.Rules) error {
	var errs []error
	for name, s := range desired.Sets {
		old, exists := previous.Sets[name]
		if !exists {
			errs = append(errs, conn.AddSet(f.peerSet(name, s), nil))
		}
		if removed, added := policyset.Difference(old, s); len(removed)+len(added) > 0 {
			errs = append(errs, updateElements(conn, f.peerSet(name, s), setElements(s, removed), setElements(s, added)))
		}
	}
	// A chain's name includes a hash of its rules, so a changed chain appears as one added and one removed.
	added := f.chainsOnlyInFirst(desired, previous)
	removed := f.chainsOnlyInFirst(previous, desired)
	for _, chain := range added {
		conn.AddChain(chain)
	}
	for _, chain := range added {
		for _, r := range desired.Chains[chain.Name] {
			conn.AddRule(&nftables.Rule{Table: f.table, Chain: chain, Exprs: f.filterExprs(r)})
		}
	}
	for _, d := range policyset.Directions {
		errs = append(errs, f.encodeIsolated(conn, d, previous.Isolated[d], desired.Isolated[d]))
	}
	for _, chain := range removed {
		conn.FlushChain(chain)
	}
	for _, chain := range removed {
		conn.DelChain(chain)
	}
	for name, s := range previous.Sets {
		if _, stays := desired.Sets[name]; !stays {
			conn.DelSet(f.peerSet(name, s))
		}
	}
	return errors.Join(errs...)
}

// chainsOnlyInFirst returns the chains that one has and other lacks.
func (f *Filter) chainsOnlyInFirst(one, other *policyset.Rules) (chains []*nftables.Chain) {
	for name := range one.Chains {
		if _, both := other.Chains[name]; !both {
			chains = append(chains, &nftables.Chain{Table: f.table, Name: name})
		}
	}
	return chains
}

// encodeIsolated updates isolatedPodsMap and selfTrafficSet. The arguments map pod addresses to chain names.
func (f *Filter) encodeIsolated(conn *nftables.Conn, d policyset.Direction, previous, desired map[netip.Addr]string) error {
	var removed, added, selfRemoved, selfAdded []nftables.SetElement
	for addr, chain := range previous {
		if desired[addr] != chain {
			removed = append(removed, nftables.SetElement{Key: addr.AsSlice()})
		}
		if desired[addr] == "" {
			selfRemoved = append(selfRemoved, nftables.SetElement{Key: slices.Repeat(addr.AsSlice(), 2)})
		}
	}
	for addr, chain := range desired {
		if previous[addr] != chain {
			added = append(added, nftables.SetElement{Key: addr.AsSlice(), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}})
		}
		if previous[addr] == "" {
			selfAdded = append(selfAdded, nftables.SetElement{Key: slices.Repeat(addr.AsSlice(), 2)})
		}
	}
	return errors.Join(updateElements(conn, f.isolatedPodsMap(d), removed, added), updateElements(conn, f.selfTrafficSet(d), selfRemoved, selfAdded))
}

func setElements(set policyset.Set, all []netip.AddrPort) []nftables.SetElement {
	elements := make([]nftables.SetElement, len(all))
	for i, m := range all {
		elements[i].Key = m.Addr().AsSlice()
		if set.WithPorts {
			elements[i].Key = append(elements[i].Key, paddedPort(m.Port())...)
		}
	}
	return elements
}

// updateElements deletes and then adds elements of a set.
func updateElements(conn *nftables.Conn, set *nftables.Set, removed, added []nftables.SetElement) error {
	var errs []error
	for part := range slices.Chunk(removed, elementsPerMessage) {
		errs = append(errs, conn.SetDeleteElements(set, part))
	}
	for part := range slices.Chunk(added, elementsPerMessage) {
		errs = append(errs, conn.SetAddElements(set, part))
	}
	return errors.Join(errs...)
}
