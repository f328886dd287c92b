package ruleset

import "fmt"

// SetPort overwrites the destination port of one TCP or UDP packet. Conntrack does not see the change.
type SetPort struct {
	Proto uint8
	Port  uint16
}

func (SetPort) statement() {}

func (s SetPort) String() string { return fmt.Sprintf("th dport set %d", s.Port) }

// SetOtherPolicies changes [Env.OtherPolicies], on which no Service's rules depend.
func (p *Plan) SetOtherPolicies(on bool) Change {
	before := p.base
	p.env.OtherPolicies = on
	p.base = p.env.base()
	return Diff(before, p.base)
}

// addUntranslatedDNSPort lets a network plugin's egress policies see DNS queries at port 53.
//
// Calico filters a pod's traffic to its node at the input hook, where the queries already have the server's port.
// They get port 53 back while they pass the filter chains of that hook.
func addUntranslatedDNSPort(r Rules, server Backend) {
	dns := server.Addr.prefix()
	rewrite := func(at Hook, from, to uint16) {
		rules := []Rule{rule(To{Prefix: dns, Not: true}, Return{})}
		for _, protocol := range []uint8{UDP, TCP} {
			rules = append(rules, rule(Over{protocol}, ToPort{from}, Meant{dns}, Translated{}, Reply{Not: true}, SetPort{protocol, to}))
		}
		r.Chains[at.String()] = Chain{at, rules}
	}
	rewrite(BeforeInputFilter, server.Port, DNSPort)
	rewrite(AfterInputFilter, DNSPort, server.Port)
}
