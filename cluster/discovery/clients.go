package discovery

import (
	"log/slog"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// PublicAddressAnnotation of a server's Node is HOST:PORT at which clients outside a NAT
// reach its API. Nodes use it only to join a cluster with a WireGuard mesh.
const PublicAddressAnnotation = "troupe.sh/public-address"

// ServerAddresses returns the TLS addresses of the servers, reachable ones first: those for
// clients outside a NAT, and those for all other clients. None is a mesh address.
func ServerAddresses(state *journal.State, log *slog.Logger) (public, internal []netip.AddrPort) {
	for _, s := range ServerEndpoints(state, log) {
		internal = append(internal, s.Internal)
		if s.Public.IsValid() {
			public = append(public, s.Public)
		}
	}
	return public, internal
}

// ServerEndpoint has the TLS addresses at which clients reach a server.
type ServerEndpoint struct {
	Node     string
	Internal netip.AddrPort
	Public   netip.AddrPort // invalid unless the server advertises an address outside a NAT
}

// ServerEndpoints returns the addresses of [ServerAddresses] by server.
func ServerEndpoints(state *journal.State, log *slog.Logger) (all []ServerEndpoint) {
	for _, n := range readNodes(state, log) {
		if !n.server {
			continue
		}
		if outside := n.addressesOutsideMesh(); len(outside) > 0 {
			n.address = outside[len(outside)-1] // the host's own address
		}
		stored := journal.MustGet[*corev1.Node](state, "", n.name)                    // readNodes has decoded it
		public, _ := netip.ParseAddrPort(stored.Annotations[PublicAddressAnnotation]) // invalid without the annotation
		all = append(all, ServerEndpoint{Node: n.name, Internal: n.address, Public: public})
	}
	return all
}
