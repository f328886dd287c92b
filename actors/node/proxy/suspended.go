package proxy

import (
	"maps"
	"slices"

	"github.com/troupe-sh/troupe/netproxy"
)

// suspended handles a Service's actor that has exceeded its restart limit. Until that actor starts again, the
// proxy itself removes stale endpoints from the Service's rules.
func (s *state) suspended(name string) []effect {
	v := s.services[name]
	if v == nil || v.object == nil {
		return nil
	}
	v.suspended = true
	return append(s.pruneRules(name), s.flush()...)
}

// pruneRules applies the last rules of a suspended actor without the endpoints that no longer serve. It
// computes no new rules, because that is what the actor failed at.
func (s *state) pruneRules(name string) []effect {
	svc := s.services[name]
	current := slices.Collect(maps.Values(svc.slices))
	pruned := netproxy.Computed{Rules: svc.last.Rules.Pruned(current), Rules6: svc.last.Rules6.Pruned(current)}
	return append(s.setRules(name, pruned), s.setHealthCheck(name, healthCheck(pruned))...)
}
