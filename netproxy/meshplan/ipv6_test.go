package meshplan_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
)

// Enabling IPv6 node by node must not interrupt IPv4. Afterwards both families use the same WireGuard peer, also when
// the relay fails. newSites (plan_test.go) simulates the public servers a and b and three workers behind NATs. Its
// argument is a random seed. home and office are at different sites, so a relays for them until it is powered off.
// failover (10 s) is the time allowed for switching to b.
func TestIPv6TakesThePathsOfIPv4(t *testing.T) {
	mapping := clusternet.Mapping{Pods4: netip.MustParsePrefix("10.244.0.0/16"), Pods6: netip.MustParsePrefix("fd77:1::/56")}
	s := newSites(7)
	forPairs := func(check func(a, b *node)) {
		for _, a := range s.nodes {
			for _, b := range s.nodes {
				if a != b && !a.off && !b.off {
					check(a, b)
				}
			}
		}
	}
	for _, n := range s.nodes { // as when a running cluster turns IPv6 on
		s.restartAgent(n)
		n.plan.Mapping = mapping
		s.run(5*time.Second, func() {
			forPairs(func(a, b *node) {
				if !s.connected(a, b) {
					t.Fatalf("while %s restarts, %s and %s lose their IPv4 path", n.Node, a.Node, b.Node)
				}
			})
		})
	}
	samePeer := func(a, b *node) {
		if to := mesh.Address(b.Pods); s.peerFor(a, mapping.Addr(to)) != s.peerFor(a, to) || !s.connected(a, b) {
			t.Errorf("from %s to %s: peers %+v; want a connection, and one peer for both families", a.Node, b.Node, a.device)
		}
	}
	forPairs(samePeer)
	s.a.off = true
	s.run(failover, nil)
	s.wantPath(t, s.home, s.office, "via b")
	forPairs(samePeer)
}
