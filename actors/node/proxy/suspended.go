package proxy

import (
	"maps"
	"slices"

	"github.com/troupe-sh/troupe/netproxy"
)

// suspended takes over from a Service's actor until its next Hello.
func (s *state) suspended(name string) []effect {
	v := s.services[name]
	if v == nil || v.object == nil {
		return nil
	}
	v.suspended = true
	return append(s.pruneRules(name), s.proceed()...)
}

// pruneRules applies the last rules of a suspended actor without the endpoints that no longer serve. It
// computes no new rules, because that is what the actor failed at.
func (s *state) pruneRules(name string) []effect {
	v := s.services[name]
	current := slices.Collect(maps.Values(v.slices))
	pruned := netproxy.Computed{Rules: v.last.Rules.Pruned(current), Rules6: v.last.Rules6.Pruned(current)}
	return append(s.setRules(name, pruned), s.setHealthCheck(name, healthCheck(pruned))...)
}
