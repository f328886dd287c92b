package ruleset

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"strings"
)

// Statement is a match or an action in a rule. A failed match ends the rule. String uses nft's syntax for
// an IPv4 table where possible.
type Statement interface {
	fmt.Stringer
	statement()
}

// Matches.
type (
	// From matches the source address.
	From struct {
		Prefix netip.Prefix
		Not    bool
	}
	// To matches the destination address.
	To struct {
		Prefix netip.Prefix
		Not    bool
	}
	// Meant matches the connection's original destination, before NAT.
	Meant struct{ Prefix netip.Prefix }
	// FromMachine matches packets from an address of this node.
	FromMachine struct{ Not bool }
	// ToMachine matches packets to an address of this node.
	ToMachine struct{ Not bool }
	// Over matches the transport protocol.
	Over struct{ Proto uint8 }
	// Tagged matches the high byte of the conntrack mark, which is [Plain] or [Masked] for Service connections.
	Tagged struct{ Tag uint32 }
	// Returns matches hairpin traffic, whose selected backend is its own source.
	Returns struct{}
)

// Actions.
type (
	// Count counts packets. Only the first packet of a connection reaches a port's chain.
	Count struct{}
	// Dispatch looks the packet up in the Services or NodePorts map, and goes to the chain found, if any.
	Dispatch struct{ In Map }
	// Pick sets the conntrack mark to First, First+1, … First+Of-1, round-robin.
	Pick struct{ First, Of uint32 }
	// Forward translates the destination to the backend whose number (its slot) is in the conntrack mark.
	Forward struct{}
	// Masquerade translates the source to an address of the node.
	Masquerade struct{}
	// MirrorSource translates the source address to the destination address.
	MirrorSource struct{}
	// Reset refuses a TCP connection.
	Reset struct{}
	// Unreachable rejects a packet with ICMP port unreachable.
	Unreachable struct{}
	// Drop drops the packet.
	Drop struct{}
	// Return ends the chain.
	Return struct{}
	// Goto continues in another chain and does not come back.
	Goto struct{ Chain string }
	// Jump continues in another chain and comes back.
	Jump struct{ Chain string }
)

func (From) statement()         {}
func (To) statement()           {}
func (Meant) statement()        {}
func (FromMachine) statement()  {}
func (ToMachine) statement()    {}
func (Over) statement()         {}
func (Tagged) statement()       {}
func (Returns) statement()      {}
func (Count) statement()        {}
func (Dispatch) statement()     {}
func (Pick) statement()         {}
func (Forward) statement()      {}
func (Masquerade) statement()   {}
func (MirrorSource) statement() {}
func (Reset) statement()        {}
func (Unreachable) statement()  {}
func (Drop) statement()         {}
func (Return) statement()       {}
func (Goto) statement()         {}
func (Jump) statement()         {}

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
func (Count) String() string        { return "counter" }
func (Masquerade) String() string   { return "masquerade fully-random" }
func (MirrorSource) String() string { return "snat to ip daddr" }
func (Reset) String() string        { return "reject with tcp reset" }
func (Unreachable) String() string  { return "reject with icmp port-unreachable" }
func (Drop) String() string         { return "drop" }
func (Return) String() string       { return "return" }
func (s Goto) String() string       { return "goto " + s.Chain }
func (s Jump) String() string       { return "jump " + s.Chain }

func text(do []Statement) string {
	words := make([]string, len(do))
	for i, s := range do {
		words[i] = s.String()
	}
	return strings.Join(words, " ")
}

// version is part of every [Rule.Tag]. Increment it when a statement's encoding changes but its text does not, so
// that the rules of an older agent are replaced.
const version = "1"

// rule returns a Rule that is tagged with a hash of its statements.
func rule(do ...Statement) Rule { return ruleWithTagSuffix("", do...) }

func ruleWithTagSuffix(suffix string, do ...Statement) Rule {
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
