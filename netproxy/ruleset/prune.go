package ruleset

import (
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
)

// Pruned returns a copy of s with only the endpoints that are still ready in current. A port that has none keeps
// those that serve while they terminate (Leaving). It never adds an endpoint. The proxy applies it to a Service's
// last rules while the actor that computes them is suspended after repeated failures.
func (s Service) Pruned(current []*discoveryv1.EndpointSlice) Service {
	ready, draining := map[Addr]bool{}, map[Addr]bool{}
	for _, slice := range current {
		for _, e := range slice.Endpoints {
			if c, ok := candidateOf(e, ""); ok { // no node name, because locality does not matter here
				ready[c.Addr] = ready[c.Addr] || c.ready
				draining[c.Addr] = draining[c.Addr] || isDraining(c)
			}
		}
	}
	only := func(all []Endpoint, wanted map[Addr]bool) []Endpoint {
		kept := slices.DeleteFunc(slices.Clone(all), func(e Endpoint) bool { return !wanted[e.Addr] })
		for i, e := range kept {
			kept[i].Leaving = e.Leaving || draining[e.Addr] // or the pod's termination would wait for the rule
		}
		return kept
	}
	prune := func(all []Endpoint) []Endpoint {
		if left := only(all, ready); len(left) > 0 {
			return left
		}
		return only(all, draining)
	}
	s.Ports = slices.Clone(s.Ports)
	readyLocal := 0
	for i := range s.Ports {
		p := &s.Ports[i]
		p.Any, p.Local = prune(p.Any), prune(p.Local)
		readyLocal = max(readyLocal, len(only(p.Local, ready)))
	}
	s.Check.Local = min(s.Check.Local, readyLocal) // the number of endpoints that the health check node port reports
	return s
}
