package ruleset

import (
	"fmt"
)

// This file has the rules for node-local addresses: the cluster DNS address, and node ports at 127.0.0.1.
// Tagged{Masked} matches Service connections that are marked for masquerading, and Meant matches a
// connection's destination before NAT.

// DNSPort is the port of the cluster DNS address that clients query.
const DNSPort = 53

// Localhost is the loopback address at which node ports can be reached.
var Localhost = Addr{127, 0, 0, 1}

// dnsChain translates queries for the cluster DNS address to the port of the node's DNS server.
const dnsChain = "dns"

// The statements of the rules in this file.
type (
	// ToPort matches the destination port.
	ToPort struct{ Port uint16 }
	// Reply matches packets in the reply direction of their connection.
	Reply struct{ Not bool }
	// FromPodLink matches packets that arrive on a pod's interface.
	FromPodLink struct{}
	// Spoofed matches packets whose source is not routed through the interface on which they arrive, unless
	// that interface is exempt from the source check.
	Spoofed struct{}
	// FromNetwork matches packets that arrive on any interface but the loopback interface.
	FromNetwork struct{}
	// Translated matches packets of connections whose destination was translated.
	Translated struct{ Not bool }
	// Translate translates the connection's destination to a fixed backend.
	Translate struct{ To Backend }
	// SetSource overwrites the source address of one packet. Conntrack does not see the change.
	SetSource struct{ Addr Addr }
	// SetDestination overwrites the destination address in the same way.
	SetDestination struct{ Addr Addr }
)

func (ToPort) statement()         {}
func (Reply) statement()          {}
func (FromPodLink) statement()    {}
func (Spoofed) statement()        {}
func (FromNetwork) statement()    {}
func (Translated) statement()     {}
func (Translate) statement()      {}
func (SetSource) statement()      {}
func (SetDestination) statement() {}

func (s ToPort) String() string         { return fmt.Sprintf("th dport %d", s.Port) }
func (s Reply) String() string          { return "ct direction " + not(s.Not) + "reply" }
func (FromPodLink) String() string      { return "iifname pod" }
func (Spoofed) String() string          { return "fib saddr . iif oif missing iifgroup != exempt" }
func (FromNetwork) String() string      { return "iif != lo" }
func (s Translated) String() string     { return "ct status " + not(s.Not) + "dnat" }
func (s Translate) String() string      { return fmt.Sprintf("dnat to %v:%d", s.To.Addr, s.To.Port) }
func (s SetSource) String() string      { return fmt.Sprintf("ip saddr set %v", s.Addr) }
func (s SetDestination) String() string { return fmt.Sprintf("ip daddr set %v", s.Addr) }

// UntranslatedDNS is the flow of the queries that reached port 53 of the cluster DNS address
// while the table did not translate them.
func UntranslatedDNS(dns Addr) Flow {
	return Flow{Proto: UDP, Addr: dns, Port: DNSPort, Backend: Backend{dns, DNSPort}}
}

// addLocal adds the rules for the cluster DNS address and for loopback addresses, which only IPv4 has.
func (e Env) addLocal(r Rules) {
	dns, ok := AddrOf(e.DNS.Addr())
	if !ok {
		return
	}
	e.addDNS(r, Backend{dns, e.DNS.Port()})

	// A pod with a host port has route_localnet on its interface, so the kernel would deliver
	// its packets to the host's loopback services (CVE-2020-8558).
	arriving := []Rule{rule(To{Prefix: loopback, Not: true}, Return{})}
	// e.Localhost permits rules that rewrite packets to or from 127.0.0.1. Normally they serve node ports at that
	// address. If another proxy serves Services, they only get the host's DNS queries past its filter.
	switch {
	case !e.Localhost:
	case e.OtherProxy:
		addHostDNS(r, dns)
	default:
		// The DNS address serves as the stand-in for 127.0.0.1: see addLocalhost.
		arriving = append(arriving, rule(To{Prefix: Localhost.prefix()}, Reply{}, Tagged{Masked}, SetDestination{dns}, Return{}))
		addLocalhost(r, dns)
	}
	guard := rule(FromPodLink{}, Drop{})
	if e.CNI { // the names of the pods' interfaces are unknown
		guard = rule(FromNetwork{}, Translated{Not: true}, Drop{})
	}
	arriving = append(arriving, rule(Reply{}, Return{}), guard)
	r.Chains[LoopbackPrerouting.String()] = Chain{LoopbackPrerouting, arriving}
}

// addDNS redirects port 53 to the server, which therefore leaves that port to other programs.
func (e Env) addDNS(r Rules, server Backend) {
	var rules []Rule
	if e.ClusterCIDR.IsValid() { // Troupe's allow rules in host firewalls accept Service connections
		markAsService := Pick{First: Plain | SlotMask, Of: 1} // sets a fixed mark, whose slot is not looked up
		rules = append(rules, rule(From{Prefix: e.ClusterCIDR}, markAsService))
	}
	r.Chains[dnsChain] = Chain{Rules: append(rules, rule(Over{UDP}, Translate{server}), rule(Over{TCP}, Translate{server}))}
	// The address is local, so it also matches the rule with which Docker or portmap publishes port 53.
	for _, at := range []Hook{DNSPrerouting, DNSOutput} {
		r.Chains[at.String()] = Chain{at, []Rule{rule(To{Prefix: server.Addr.prefix()}, ToPort{DNSPort}, Goto{dnsChain})}}
	}
	if e.OtherPolicies {
		addUntranslatedDNSPort(r, server)
	}
}

// addLocalhost lets connections from 127.0.0.1 leave the host.
//
// The kernel routes no packet with a loopback address through another interface, unless
// route_localnet is set, which also opens the host's loopback services to the network. Instead,
// these packets carry the local address standIn for the moment of each routing decision.
// Conntrack and the client's socket see only 127.0.0.1.
func addLocalhost(r Rules, standIn Addr) {
	localhost := Localhost.prefix()
	r.prepend("prerouting", rule(To{Prefix: loopback}, Return{}))
	r.prepend(forwardChain, rule(From{Prefix: localhost}, Tagged{Masked}, SetSource{standIn})) // a connection's first packet
	r.Chains[LoopbackOutput.String()] = Chain{LoopbackOutput, []Rule{
		rule(From{Prefix: localhost}, Tagged{Masked}, Reply{Not: true}, SetSource{standIn}),
	}}
	r.Chains[LoopbackInput.String()] = Chain{LoopbackInput, []Rule{
		rule(To{Prefix: standIn.prefix()}, Reply{}, Tagged{Masked}, Meant{localhost}, SetDestination{Localhost}),
	}}
}

func (r Rules) prepend(chain string, first Rule) {
	c := r.Chains[chain]
	c.Rules = append([]Rule{first}, c.Rules...)
	r.Chains[chain] = c
}
