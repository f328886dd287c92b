package ruleset

import (
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// This file has the rules for a cluster IP that forwards every port and protocol. Its Service has one [Port], whose
// frontend and backends have no port number.

// allPortsChain has one rule for each such cluster IP. Only connections to the Service range that match no other
// Service reach it. It is not a verdict map, because an older agent could not delete one after a downgrade.
const allPortsChain = "all-ports"

// TranslateAddress translates the connection's destination address, and keeps its port.
type TranslateAddress struct{ To Addr }

func (TranslateAddress) statement() {}

func (s TranslateAddress) String() string { return fmt.Sprintf("dnat to %v", s.To) }

// allPortsOf returns the only Port of a Service that forwards all ports.
func allPortsOf(s *corev1.Service, clusterIPs []Addr, all candidates) Port {
	port := Port{Name: portName(s, corev1.ServicePort{Protocol: "all"}), allPorts: true}
	port.addFronts(clusterIPs, 0, Inside)
	port.Any = all.healthiest()
	for i := range port.Any {
		port.Any[i].Port = 0
	}
	port.Any = sortUnique(port.Any) // two EndpointSlices can list one address with different ports
	return port
}

// healthiest keeps a rolling update free of gaps with publishNotReadyAddresses, which marks all endpoints as ready.
func (all candidates) healthiest() []Endpoint {
	return all.best(
		func(c candidate) bool { return c.ready && !c.Leaving && c.serving },
		func(c candidate) bool { return c.ready && !c.Leaving },
		isReady,
		isDraining,
	)
}

// renderAllPorts adds the port's chain. It cannot continue in forwardChain, which also translates the port number.
func (alloc *allocation) renderAllPorts(port Port, to Rules) {
	next := Pick{First: Plain | alloc.base, Of: uint32(len(alloc.order))}
	rules := []Rule{ruleWithTagSuffix(blockText(alloc.block), Count{}, next)}
	for i, backend := range alloc.order {
		rules = append(rules, rule(MarkIs{next.First + uint32(i)}, TranslateAddress{backend.Addr}))
	}
	to.Chains[anyChain+port.Name] = Chain{Rules: rules}
}

// setAllPortsEntry updates a Service's rule in allPortsChain, and adds the resulting change to edits.
func (p *Plan) setAllPortsEntry(name string, s Service, edits map[string]Edit[Chain]) {
	var entry Rule
	wanted := len(s.Ports) == 1 && s.Ports[0].allPorts
	if wanted {
		port := s.Ports[0]
		entry = rule(To{Prefix: port.Fronts[0].Addr.prefix()}, Goto{port.firstChain(Inside)})
	}
	if entry.Tag == p.allPortsEntries[name].Tag {
		return
	}
	before := p.renderAllPortsEntries()
	if wanted {
		p.allPortsEntries[name] = entry
	} else {
		delete(p.allPortsEntries, name)
	}
	edits[allPortsChain] = Edit[Chain]{Was: &before, Is: new(p.renderAllPortsEntries())}
}

func (p *Plan) renderAllPortsEntries() (chain Chain) {
	for _, name := range slices.Sorted(maps.Keys(p.allPortsEntries)) {
		chain.Rules = append(chain.Rules, p.allPortsEntries[name])
	}
	return chain
}

// mappedFronts returns the frontends that have an element in the Services or NodePorts map.
func (port Port) mappedFronts() []Front {
	if port.allPorts {
		return nil
	}
	return port.Fronts
}

func (port Port) forwardsUDP() bool { return port.Proto == UDP || port.allPorts }
