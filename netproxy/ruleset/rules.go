// Package ruleset compiles Services and their endpoints into the forwarding rules of a
// node. It reads no clock and does no I/O.
//
// A slot is a number that stands for one backend of one Service port. A mark is a connection's 32-bit
// conntrack mark: the chosen slot in the low 24 bits, and above it the tag [Plain] or [Masked], which
// selects whether to masquerade.
//
// The rules form one table for each IP family:
//
//	prerouting, output → services      address, protocol and port → a port's chain
//	                     machine       protocol and node port → a port's chain
//	                     all-ports     address → the chain of a Service that forwards all ports
//	a port's chain                     stores a slot in the conntrack mark, round-robin
//	forward                            translates to the address and port of that slot
//	postrouting                        masquerades traffic whose replies would not return
//	dns                                translates port 53 of the cluster DNS address
//	loopback-*                         carry connections from 127.0.0.1 to node ports
//	source-check                       drops IPv6 packets that a pod sends from another's address
//	tunnel-guard, after-masquerade     keep pods and Services away from the nodes' VXLAN port
//	*-output-filter                    carry the host's DNS queries past another Service proxy
//
// Each Service port has its own chains and slots, so a change to one Service never
// touches the rules of another.
package ruleset

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Backend is the address and port to which a connection is forwarded.
type Backend struct {
	Addr Addr
	Port uint16
}

func (b Backend) compare(o Backend) int {
	return cmp.Or(b.Addr.compare(o.Addr), cmp.Compare(b.Port, o.Port))
}

func (b Backend) String() string { return fmt.Sprintf("%v . %d", b.Addr, b.Port) }

// Map names one of the table's maps and sets.
type Map string

// The maps that always exist. Each port with session affinity also has a [Store].
const (
	Services  Map = "services"  // address, protocol, port → chain
	NodePorts Map = "nodeports" // protocol, port → chain
	Slots     Map = "slots"     // slot → backend
	Hairpin   Map = "hairpin"   // mark and backend address, for backends that may be on this node; detects a pod that reaches itself
)

// Key identifies an element of a map. The fields that the map does not use are zero.
type Key struct {
	Map   Map
	Mark  uint32 // in Slots, only the slot; in Hairpin, the whole mark (tag and slot)
	Addr  Addr
	Proto uint8
	Port  uint16
}

func (k Key) compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Map, o.Map), cmp.Compare(k.Mark, o.Mark), k.Addr.compare(o.Addr),
		cmp.Compare(k.Proto, o.Proto), cmp.Compare(k.Port, o.Port))
}

func (k Key) String() string {
	switch k.Map {
	case Services:
		return fmt.Sprintf("%v . %s . %d", k.Addr, protoName(k.Proto), k.Port)
	case NodePorts:
		return fmt.Sprintf("%s . %d", protoName(k.Proto), k.Port)
	case Slots:
		return fmt.Sprint(k.Mark)
	default: // Hairpin
		return fmt.Sprintf("%#08x . %v", k.Mark, k.Addr)
	}
}

// Value is the value of a map element.
type Value struct {
	Chain   string  // of Services and NodePorts
	Backend Backend // of Slots
}

func (v Value) text(m Map) string {
	switch m {
	case Services, NodePorts:
		return " : goto " + v.Chain
	case Slots:
		return " : " + v.Backend.String()
	default:
		return ""
	}
}

// Store is the map of a port with session affinity: client → backend ID. The
// kernel fills it and forgets what is older than Timeout.
type Store struct{ Timeout time.Duration }

// Hook is the netfilter hook and priority of a base chain.
type Hook uint8

// The hooks.
const (
	NoHook Hook = iota // a regular chain, reached by jump or goto
	Prerouting
	Output
	Postrouting

	// The chains of these hooks see every packet, not only the first of a connection.
	LoopbackPrerouting // after NAT, before routing
	LoopbackInput      // after NAT
	LoopbackOutput     // after conntrack, before NAT
	BeforeOutputFilter // after NAT
	AfterOutputFilter
	SourceCheck // before conntrack
	TunnelGuard // after destination NAT, before routing
	AfterMasquerade
	BeforeInputFilter
	AfterInputFilter

	// The chains of these hooks see the first packet of a connection, before the NAT rules of other programs.
	DNSPrerouting
	DNSOutput
)

func (h Hook) String() string {
	return [...]string{
		"", "prerouting", "output", "postrouting", "loopback-prerouting", "loopback-input", "loopback-output",
		"before-output-filter", "after-output-filter", "source-check", "tunnel-guard", "after-masquerade",
		"before-input-filter", "after-input-filter", "dns-prerouting", "dns-output",
	}[h]
}

// Chain is a chain with its rules.
type Chain struct {
	Hook  Hook
	Rules []Rule
}

// Rule is a list of statements, evaluated until one does not match. A rule that was read from the kernel
// has only its Tag.
type Rule struct {
	Tag string // identifies the rule, unrelated to a mark's tag: a hash of Do, plus the port's block of slots if it balances a port
	Do  []Statement
}

func (c Chain) equal(o Chain) bool {
	return c.Hook == o.Hook && slices.EqualFunc(c.Rules, o.Rules, func(a, b Rule) bool { return a.Tag == b.Tag })
}

// Rules is a table, or a part of one.
type Rules struct {
	Chains   map[string]Chain
	Stores   map[string]Store
	Elements map[Key]Value
}

// NewRules returns empty Rules.
func NewRules() Rules {
	return Rules{Chains: map[string]Chain{}, Stores: map[string]Store{}, Elements: map[Key]Value{}}
}

// String formats the table in nft-like syntax, sorted.
func (r Rules) String() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(r.Stores)) {
		fmt.Fprintf(&b, "map %s { timeout %v }\n", name, r.Stores[name].Timeout)
	}
	var last Map
	for _, k := range slices.SortedFunc(maps.Keys(r.Elements), Key.compare) {
		if k.Map != last {
			last = k.Map
			fmt.Fprintf(&b, "map %s\n", last)
		}
		fmt.Fprintf(&b, "\t%v%s\n", k, r.Elements[k].text(k.Map))
	}
	for _, name := range slices.Sorted(maps.Keys(r.Chains)) {
		c := r.Chains[name]
		fmt.Fprintf(&b, "chain %s", name)
		if c.Hook != NoHook {
			fmt.Fprintf(&b, " { hook %v }", c.Hook)
		}
		fmt.Fprintln(&b)
		for _, rule := range c.Rules {
			fmt.Fprintf(&b, "\t%s\n", text(rule.Do))
		}
	}
	return b.String()
}

// Edit is the creation, update or deletion of a value.
type Edit[T any] struct{ Was, Is *T } // the old and the new value; nil: absent

// Change is the difference between two tables.
type Change struct {
	Chains   map[string]Edit[Chain]
	Stores   map[string]Edit[Store]
	Elements map[Key]Edit[Value]
	Flows    []Flow // the conntrack entries to delete after the change
}

// Flow selects conntrack entries: UDP flows by their original destination and backend or, if only Astray
// is set, connections that no rule has translated.
type Flow struct {
	Proto   uint8
	Addr    Addr    // zero: any address of the node
	Port    uint16  // zero: any port, and without Addr any address
	Backend Backend // zero: any backend, or untranslated; without a port: any port of that address

	// Astray selects the untranslated connections of any protocol to this prefix, except to the node's own
	// addresses. The kernel evaluates NAT rules once per connection, so they would miss rules added later.
	Astray netip.Prefix
}

// Empty reports whether c changes nothing.
func (c Change) Empty() bool {
	return len(c.Chains) == 0 && len(c.Stores) == 0 && len(c.Elements) == 0 && len(c.Flows) == 0
}

// Diff returns the change that turns from into to.
func Diff(from, to Rules) Change {
	return Change{
		Chains:   diff(from.Chains, to.Chains, Chain.equal),
		Stores:   diff(from.Stores, to.Stores, func(a, b Store) bool { return a == b }),
		Elements: diff(from.Elements, to.Elements, func(a, b Value) bool { return a == b }),
	}
}

func diff[K comparable, T any](from, to map[K]T, equal func(a, b T) bool) map[K]Edit[T] {
	edits := map[K]Edit[T]{}
	for k, was := range from {
		is, ok := to[k]
		switch {
		case !ok:
			edits[k] = Edit[T]{Was: new(was)}
		case !equal(was, is):
			edits[k] = Edit[T]{new(was), new(is)}
		}
	}
	for k, is := range to {
		if _, ok := from[k]; !ok {
			edits[k] = Edit[T]{Is: new(is)}
		}
	}
	return edits
}

// Then returns the combined effect of c followed by d. It can modify the maps of c.
func (c Change) Then(d Change) Change {
	return Change{
		Chains:   composeEdits(c.Chains, d.Chains, Chain.equal),
		Stores:   composeEdits(c.Stores, d.Stores, func(a, b Store) bool { return a == b }),
		Elements: composeEdits(c.Elements, d.Elements, func(a, b Value) bool { return a == b }),
		Flows:    append(c.Flows, d.Flows...),
	}
}

func composeEdits[K comparable, T any](first, second map[K]Edit[T], equal func(a, b T) bool) map[K]Edit[T] {
	if len(first) == 0 {
		return second
	}
	for k, e := range second {
		f, ok := first[k]
		if ok {
			e.Was = f.Was
		}
		staysAbsent := e.Was == nil && e.Is == nil
		unchanged := e.Was != nil && e.Is != nil && equal(*e.Was, *e.Is)
		if staysAbsent || unchanged {
			delete(first, k)
			continue
		}
		first[k] = e
	}
	return first
}

// Apply applies c to r in place. It fails if an entry to update or delete is missing, or an entry to
// create exists.
func (r Rules) Apply(c Change) error {
	return cmp.Or(apply(r.Chains, c.Chains, "chain"), apply(r.Stores, c.Stores, "map"), apply(r.Elements, c.Elements, "element"))
}

func apply[K comparable, T any](m map[K]T, edits map[K]Edit[T], what string) error {
	for k, e := range edits {
		if _, ok := m[k]; ok != (e.Was != nil) {
			return fmt.Errorf("%s %v: existed before: %v, expected: %v", what, k, ok, e.Was != nil)
		}
		if e.Is == nil {
			delete(m, k)
		} else {
			m[k] = *e.Is
		}
	}
	return nil
}
