package nodemesh

import (
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
)

// WatchSites implements [netproxy.Sites].
func (m *Mesh) WatchSites(changed func(mesh.Sites)) (stop func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.siteWatchers[&changed] = true
	changed(m.sites)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.siteWatchers, &changed)
	}
}

// updateSites notifies the watchers if the sites have changed. The caller holds mu.
func (m *Mesh) updateSites() {
	var sites mesh.Sites
	switch {
	case m.topology.Phase != troupev1.MeshOn: // all nodes reach each other at their own addresses
	case m.topology.Strict:
		sites = m.plan.Sites()
	default: // apps can depend on the load balancer addresses of other sites
		sites = m.plan.Sites().Conflicts()
	}
	if sites.Equal(m.sites) {
		return
	}
	m.sites = sites
	for changed := range m.siteWatchers {
		(*changed)(sites)
	}
}
