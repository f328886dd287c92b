package ruleset

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"strings"
)

// Statement is one step of a rule: it asks, and ends the rule if the answer is
// no, or acts. Its text is nft's for an IPv4 table, as far as nft has words for it.
type Statement interface {
	fmt.Stringer
	statement()
}

// What rules ask.
type (
	// From asks whether the packet comes from a prefix.
	From struct {
		Prefix netip.Prefix
		Not    bool
	}
	// To asks whether it goes to a prefix.
	To struct {
		Prefix netip.Prefix
		Not    bool
	}
	// Meant asks whether the connection's first packet went to a prefix, before
	// anything was translated.
	Meant struct{ Prefix netip.Prefix }
	// FromMachine asks whether its source is an address of this machine.
	FromMachine struct{ Not bool }
	// ToMachine asks whether its destination is an address of this machine.
	ToMachine struct{ Not bool }
	// Over asks for its protocol.
	Over struct{ Proto uint8 }
	// Tagged asks whether the connection's mark has a tag.
	Tagged struct{ Tag uint32 }
	// Returns asks whether its slot leads back to where it comes from.
	Returns struct{}
)

// What rules do.
type (
	// Count counts the packet: one of each connection comes to a port's chain.
	Count struct{}
	// Dispatch goes to the chain that a map, Services or NodePorts, has for the
	// packet, if it has one.
	Dispatch struct{ In Map }
	// Pick marks the connection with First, First+1, … First+Of-1 in turn.
	Pick struct{ First, Of uint32 }
	// Forward translates the destination to the backend of the mark's slot.
	Forward struct{}
	// Masquerade translates the source to the machine's own.
	Masquerade struct{}
	// Reset refuses a TCP connection.
	Reset struct{}
	// Unreachable refuses anything, by ICMP.
	Unreachable struct{}
	// Drop lets the packet vanish.
	Drop struct{}
	// Return ends the chain.
	Return struct{}
	// Goto continues in another chain and does not come back.
	Goto struct{ Chain string }
	// Jump continues in another chain and comes back.
	Jump struct{ Chain string }
)

func (From) statement()        {}
func (To) statement()          {}
func (Meant) statement()       {}
func (FromMachine) statement() {}
func (ToMachine) statement()   {}
func (Over) statement()        {}
func (Tagged) statement()      {}
func (Returns) statement()     {}
func (Count) statement()       {}
func (Dispatch) statement()    {}
func (Pick) statement()        {}
func (Forward) statement()     {}
func (Masquerade) statement()  {}
func (Reset) statement()       {}
func (Unreachable) statement() {}
func (Drop) statement()        {}
func (Return) statement()      {}
func (Goto) statement()        {}
func (Jump) statement()        {}

func not(n bool) string {
	if n {
		return "!= "
	}
	return ""
}

func (s From) String() string        { return fmt.Sprintf("ip saddr %s%v", not(s.Not), s.Prefix) }
func (s To) String() string          { return fmt.Sprintf("ip daddr %s%v", not(s.Not), s.Prefix) }
func (s Meant) String() string       { return fmt.Sprintf("ct original ip daddr %v", s.Prefix) }
func (s FromMachine) String() string { return fmt.Sprintf("fib saddr type %slocal", not(s.Not)) }
func (s ToMachine) String() string   { return fmt.Sprintf("fib daddr type %slocal", not(s.Not)) }
func (s Over) String() string        { return "meta l4proto " + protoName(s.Proto) }
func (s Tagged) String() string      { return fmt.Sprintf("ct mark & %#08x == %#08x", TagMask, s.Tag) }
func (Returns) String() string       { return fmt.Sprintf("ct mark . ip saddr @%s", Hairpin) }

func (s Dispatch) String() string {
	if s.In == NodePorts {
		return fmt.Sprintf("ip protocol . th dport vmap @%s", s.In)
	}
	return fmt.Sprintf("ip daddr . ip protocol . th dport vmap @%s", s.In)
}

func (s Pick) String() string {
	return fmt.Sprintf("ct mark set numgen inc mod %d offset %#08x", s.Of, s.First)
}

func (Forward) String() string {
	return fmt.Sprintf("dnat to ct mark & %#08x map @%s", SlotMask, Slots)
}
func (Count) String() string       { return "counter" }
func (Masquerade) String() string  { return "masquerade fully-random" }
func (Reset) String() string       { return "reject with tcp reset" }
func (Unreachable) String() string { return "reject with icmp port-unreachable" }
func (Drop) String() string        { return "drop" }
func (Return) String() string      { return "return" }
func (s Goto) String() string      { return "goto " + s.Chain }
func (s Jump) String() string      { return "jump " + s.Chain }

func text(do []Statement) string {
	words := make([]string, len(do))
	for i, s := range do {
		words[i] = s.String()
	}
	return strings.Join(words, " ")
}

// version is raised when the same text begins to mean something else to the
// kernel, so that rules of an older agent are replaced.
const version = "1"

// rule is what the statements do, with a tag that tells it from others.
func rule(do ...Statement) Rule { return tagged("", do...) }

func tagged(suffix string, do ...Statement) Rule {
	sum := sha256.Sum256([]byte(version + text(do)))
	return Rule{Tag: hex.EncodeToString(sum[:8]) + suffix, Do: do}
}

func protoName(p uint8) string {
	switch p {
	case TCP:
		return "tcp"
	case UDP:
		return "udp"
	case SCTP:
		return "sctp"
	default:
		return fmt.Sprint(p)
	}
}
