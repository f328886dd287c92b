package ruleset

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"
)

// kernel is a small interpreter of rules, which simulates the first packet of each connection.
type kernel struct {
	t     *testing.T
	rules Rules
	// local holds the node's addresses.
	local    []netip.Addr
	now      time.Time
	turn     map[string]uint32 // the counter of each Pick, by chain and rule index
	affinity map[string]map[Addr]learned
}

type learned struct {
	backend uint32
	until   time.Time
}

type packet struct {
	from, to netip.Addr
	proto    uint8
	port     uint16

	packetMark uint32
}

// outcome is what the rules did with a packet.
type outcome struct {
	verdict string // forwarded, refused, dropped, held, or passed (no DNAT)
	to      Backend
	masked  bool // masqueraded
}

func (e outcome) String() string {
	s := e.verdict
	if e.verdict == "forwarded" {
		s += fmt.Sprintf(" to %v:%d", e.to.Addr, e.to.Port)
	}
	if e.masked {
		s += " masked"
	}
	return s
}

// newKernel returns an interpreter for a node with the addresses local. Tests use IPv4 addresses, which the variable
// family (family_test.go) translates into the IP family under test.
func newKernel(t *testing.T, rules Rules, local ...string) *kernel {
	k := &kernel{t: t, rules: rules, now: time.Unix(1000, 0), turn: map[string]uint32{}, affinity: map[string]map[Addr]learned{}}
	for _, l := range local {
		k.local = append(k.local, family.Addr(netip.MustParseAddr(l)))
	}
	return k
}

// traversal is the state of a packet that is traversing the chains.
type traversal struct {
	packet
	original netip.Addr
	mark     uint32
	outcome  outcome
	over     bool
}

// send returns the outcome for the first packet of a connection.
func (k *kernel) send(p packet) outcome {
	p.from, p.to = family.Addr(p.from), family.Addr(p.to)
	f := &traversal{packet: p, original: p.to, outcome: outcome{verdict: "passed"}}
	first := "prerouting"
	if slices.Contains(k.local, p.from) {
		first = "output"
	}
	k.chain(f, first)
	if f.outcome.verdict == "refused" || f.outcome.verdict == "dropped" || f.outcome.verdict == "held" {
		return f.outcome
	}
	f.over = false
	if !slices.Contains(k.local, f.to) || first == "output" {
		k.chain(f, "postrouting")
	}
	return f.outcome
}

func (k *kernel) chain(f *traversal, name string) {
	c, ok := k.rules.Chains[name]
	if !ok {
		k.t.Fatalf("no chain %s", name)
	}
	for i, r := range c.Rules {
		if k.rule(f, fmt.Sprintf("%s %d", name, i), r.Do) || f.over {
			return
		}
	}
}

// rule evaluates a rule, and reports whether it ends the chain. Pick stores the next backend's number, its slot, in the
// conntrack mark, and Forward translates the destination to that backend. Recall, Keep and Learn read, refresh and set
// a client's session affinity. Meant matches the destination before NAT, and Returns matches hairpin traffic.
func (k *kernel) rule(f *traversal, name string, do []Statement) (done bool) {
	src, _ := AddrOf(f.from)
	dst, _ := AddrOf(f.to)
	for _, s := range do {
		matches := true
		switch s := s.(type) {
		case From:
			matches = s.Prefix.Contains(f.from) != s.Not
		case To:
			matches = s.Prefix.Contains(f.to) != s.Not
		case Meant:
			matches = s.Prefix.Contains(f.original)
		case FromMachine:
			matches = slices.Contains(k.local, f.from) != s.Not
		case ToMachine:
			matches = (slices.Contains(k.local, f.to) || f.to.IsLoopback()) != s.Not
		case Translated:
			matches = (f.to != f.original) != s.Not
		case Over:
			matches = f.proto == s.Proto
		case Tagged:
			matches = f.mark&TagMask == s.Tag
		case Returns:
			_, matches = k.rules.Elements[Key{Map: Hairpin, Mark: f.mark, Addr: src}]
		case Dispatch:
			key := Key{Map: s.In, Addr: dst, Proto: f.proto, Port: f.port}
			if s.In == NodePorts {
				key.Addr = Addr{}
			}
			v, ok := k.rules.Elements[key]
			if ok {
				k.chain(f, v.Chain)
				f.over = true
				return true
			}
			matches = false
		case Count:
		case Pick:
			f.mark = s.First + k.turn[name]
			k.turn[name] = (k.turn[name] + 1) % s.Of
		case Recall:
			l, ok := k.affinity[s.Store][src]
			if matches = ok && k.now.Before(l.until); matches {
				f.mark = l.backend
			}
		case MarkIs:
			matches = f.mark == s.Mark
		case Keep:
			k.learn(s.Store, src, s.ID)
		case Learn:
			k.learn(s.Store, src, s.ID)
		case Forward:
			v, ok := k.rules.Elements[Key{Map: Slots, Mark: f.mark & SlotMask}]
			if matches = ok; ok {
				f.outcome.verdict, f.outcome.to = "forwarded", v.Backend
				f.outcome.to.Addr, _ = AddrOf(family.Original(v.Backend.Addr.IP()))
				f.to, f.port = v.Backend.Addr.IP(), v.Backend.Port
				f.over = true
			}
		case Masquerade, MirrorSource:
			f.outcome.masked, f.over = true, true
		case Reset, Unreachable:
			f.outcome.verdict, f.over = "refused", true
		case Drop:
			f.outcome.verdict, f.over = "dropped", true
		case Marked:
			matches = f.packetMark == s.Mark
		case Queue:
			f.outcome.verdict, f.over = "held", true
		case Return:
			return true
		case Goto:
			k.chain(f, s.Chain)
			return true
		case Jump:
			k.chain(f, s.Chain)
		default:
			k.t.Fatalf("rule %s: unsupported statement %T", name, s)
		}
		if f.over {
			return true
		}
		if !matches {
			return false
		}
	}
	return false
}

func (k *kernel) learn(store string, client Addr, backend uint32) {
	if k.affinity[store] == nil {
		k.affinity[store] = map[Addr]learned{}
	}
	s, ok := k.rules.Stores[store]
	if !ok {
		k.t.Fatalf("no map %s", store)
	}
	k.affinity[store][client] = learned{backend, k.now.Add(s.Timeout)}
}
