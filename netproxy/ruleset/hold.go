package ruleset

import (
	"fmt"
	"slices"
	"strings"
)

// This file has the rules for Services that scale to zero. Such a port "holds" a new connection: its first
// packet waits in a netfilter queue while the agent starts the workload.

const (
	holdChain = "hld-" // passes first packets to the agent

	// HoldQueue is the number of the netfilter queue in which first packets wait.
	HoldQueue = 7420
	// RefuseMark is the packet mark with which the agent returns a packet to have it refused.
	RefuseMark uint32 = 0x76000000
)

type (
	// Marked matches the packet mark.
	Marked struct{ Mark uint32 }
	// Queue passes the packet to the agent, which later sends it through the table again. Without
	// an agent the packet is dropped, and the client repeats it.
	Queue struct{}
)

func (Marked) statement() {}
func (Queue) statement()  {}

func (s Marked) String() string { return fmt.Sprintf("meta mark %#08x", s.Mark) }
func (Queue) String() string    { return fmt.Sprintf("queue to %d", HoldQueue) }

// Hold makes the TCP ports of s hold new connections while no endpoint is ready, instead of
// refusing them or using terminating endpoints. always is set while the workload drains or sleeps. The ports then
// use no endpoint at all, not even one that is still Ready.
func (s Service) Hold(always bool) {
	unusable := func(e Endpoint) bool { return always || e.Leaving }
	for i := range s.Ports {
		if p := &s.Ports[i]; p.Proto == TCP {
			p.Holds = true
			p.Any = slices.DeleteFunc(p.Any, unusable) // the endpoints for the traffic policy Cluster
			p.Local = slices.DeleteFunc(p.Local, unusable)
			if len(p.Any) == 0 {
				p.Local = nil
			}
		}
	}
}

// HoldChain names the chain that exists while the port holds connections.
func (port Port) HoldChain() string { return holdChain + port.Name }

// IsHoldChain reports whether name is the [Port.HoldChain] of a port.
func IsHoldChain(name string) bool { return strings.HasPrefix(name, holdChain) }

func (port Port) holding() bool { return port.Holds && len(port.Any) == 0 }

// holdEntry returns the first chain for w while the port holds connections.
func (port Port) holdEntry(w Way) string {
	// These frontends must check loadBalancerSourceRanges first.
	if w == Balanced || w == BalancedLocal {
		return sourcesChain + port.Name
	}
	return port.HoldChain()
}

// renderHold adds the chains of a holding port. A client outside the source ranges is dropped
// before the queue, so it cannot wake the workload.
func (port Port) renderHold(to Rules) {
	to.Chains[port.HoldChain()] = Chain{Rules: []Rule{rule(Marked{RefuseMark}, Goto{refuseChain}), rule(Queue{})}}
	checksSources := slices.ContainsFunc(port.Fronts, func(f Front) bool { return port.holdEntry(f.Way) != port.HoldChain() })
	if !checksSources {
		return
	}
	var rules []Rule
	for _, source := range port.Sources {
		rules = append(rules, rule(From{Prefix: source}, Goto{port.HoldChain()}))
	}
	to.Chains[sourcesChain+port.Name] = Chain{Rules: append(rules, rule(Goto{discardChain}))}
}

// WithoutQueue returns a hold chain that refuses connections, for a kernel that has no queue.
// The rules keep their identifying hashes (Rule.Tag), so the chain does not count as changed by another program.
func (c Chain) WithoutQueue() Chain {
	c.Rules = slices.Clone(c.Rules)
	for i := range c.Rules {
		c.Rules[i].Do = []Statement{Goto{refuseChain}}
	}
	return c
}
