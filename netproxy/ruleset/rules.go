// Package ruleset compiles Services and their endpoints into the forwarding rules of a
// node. It reads no clock and does no I/O.
//
// The rules form one table for each IP family:
//
//	prerouting, output → services      address, protocol and port → a port's chain
//	                     machine       protocol and node port → a port's chain
//	a port's chain                     stores a slot in the conntrack mark, round-robin
//	forward                            translates to the address and port of that slot
//	postrouting                        masquerades traffic whose replies would not return
//	dns                                translates port 53 of the cluster DNS address
//	loopback-*                         carry connections from 127.0.0.1 to node ports
//	source-check                       drops IPv6 packets that a pod sends from another's address
//	tunnel-guard                       keeps pods and Services away from the nodes' VXLAN port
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

// Backend is where a connection ends.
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

// The maps that there always are. Beside them each port with session affinity
// has one of its own: see Store.
const (
	Services  Map = "services"  // address, protocol, port → chain
	NodePorts Map = "nodeports" // protocol, port → chain
	Slots     Map = "slots"     // slot → backend
	Hairpin   Map = "hairpin"   // the marks of slots whose backend is on this machine, with its address
)

// Key is what an element of a map is found by. Fields that the map does not
// have are zero.
type Key struct {
	Map   Map
	Mark  uint32 // a slot or a mark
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

// Value is what a map has for a key.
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

// Hook is where a chain begins.
type Hook uint8

// The hooks.
const (
	NoHook Hook = iota // others lead to the chain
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
)

func (h Hook) String() string {
	return [...]string{
		"", "prerouting", "output", "postrouting", "loopback-prerouting", "loopback-input", "loopback-output",
		"before-output-filter", "after-output-filter", "source-check", "tunnel-guard",
	}[h]
}

// Chain is a chain with its rules.
type Chain struct {
	Hook  Hook
	Rules []Rule
}

// Rule is what happens to a packet, until a statement does not fit. Read back
// from a kernel it has a tag alone.
type Rule struct {
	Tag string // tells rules apart that do different things, and has the port's slots
	Do  []Statement
}

func (c Chain) equal(o Chain) bool {
	return c.Hook == o.Hook && slices.EqualFunc(c.Rules, o.Rules, func(a, b Rule) bool { return a.Tag == b.Tag })
}

// Rules are a whole table, or the part of one.
type Rules struct {
	Chains   map[string]Chain
	Stores   map[string]Store
	Elements map[Key]Value
}

// NewRules are none.
func NewRules() Rules {
	return Rules{Chains: map[string]Chain{}, Stores: map[string]Store{}, Elements: map[Key]Value{}}
}

// String is the table in nft's words, sorted.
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

// Edit is what becomes of a thing: made, changed or removed.
type Edit[T any] struct{ Was, Is *T } // nil: not there

// Change leads from one table to another.
type Change struct {
	Chains   map[string]Edit[Chain]
	Stores   map[string]Edit[Store]
	Elements map[Key]Edit[Value]
	Flows    []Flow // that have no right to be there afterwards
}

// Flow are connections without an end of their own (UDP), by where their first
// packet went; or, with Astray alone, such as no rule has had.
type Flow struct {
	Proto   uint8
	Addr    Addr    // zero: any of the machine's own
	Port    uint16  // zero: any, and any address
	Backend Backend // zero: whatever it was translated to, also nothing

	// Astray are those to any address of the prefix that were not translated, of
	// any protocol, but for those to the machine itself. The kernel would not look
	// at rules again for what their clients send, also once there are some.
	Astray netip.Prefix
}

// Empty tells whether nothing changes.
func (c Change) Empty() bool {
	return len(c.Chains) == 0 && len(c.Stores) == 0 && len(c.Elements) == 0 && len(c.Flows) == 0
}

// Diff leads from one table to another.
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
			edits[k] = Edit[T]{Was: &was}
		case !equal(was, is):
			edits[k] = Edit[T]{&was, &is}
		}
	}
	for k, is := range to {
		if _, ok := from[k]; !ok {
			edits[k] = Edit[T]{Is: &is}
		}
	}
	return edits
}

// Then is c and after it d.
func (c Change) Then(d Change) Change {
	return Change{
		Chains:   then(c.Chains, d.Chains, Chain.equal),
		Stores:   then(c.Stores, d.Stores, func(a, b Store) bool { return a == b }),
		Elements: then(c.Elements, d.Elements, func(a, b Value) bool { return a == b }),
		Flows:    append(c.Flows, d.Flows...),
	}
}

func then[K comparable, T any](first, second map[K]Edit[T], equal func(a, b T) bool) map[K]Edit[T] {
	if len(first) == 0 {
		return second
	}
	for k, e := range second {
		f, ok := first[k]
		if ok {
			e.Was = f.Was
		}
		if e.Was == nil && e.Is == nil || e.Was != nil && e.Is != nil && equal(*e.Was, *e.Is) {
			delete(first, k)
			continue
		}
		first[k] = e
	}
	return first
}

// Apply is r after c: what was to be changed must be there, and what is to be
// made must not.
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
