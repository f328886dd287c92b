package nodemesh

import (
	"net/netip"

	"github.com/troupe-sh/troupe/api/mesh"
)

var everyHost = []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}

// externalClients returns the hosts outside the cluster that can reach pod and cluster IPs through this node.
func (m *Mesh) externalClients(t mesh.Topology) []netip.Prefix {
	if m.openByDefault(t) {
		return everyHost
	}
	return m.config.Settings.WireGuard.ExternalClientRanges()
}

// openByDefault reports whether the node accepts all external clients only because an earlier release did.
func (m *Mesh) openByDefault(t mesh.Topology) bool {
	return !t.Strict && m.config.Settings.WireGuard.ExternalClients == ""
}
