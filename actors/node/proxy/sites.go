package proxy

import (
	"maps"
	"slices"

	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/mesh"
)

// setSites records the sites of the WireGuard mesh, and recomputes the Services that can have an address at one.
func (s *state) setSites(sites mesh.Sites) (todo []effect) {
	s.sites = sites
	for _, name := range slices.Sorted(maps.Keys(s.services)) {
		if svc := s.services[name].object; svc != nil && ingressnet.IsExposed(svc) {
			todo = append(todo, s.recompute(name)...)
		}
	}
	return todo
}
