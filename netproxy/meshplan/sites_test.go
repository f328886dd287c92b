package meshplan_test

import "testing"

// home and office are behind different NATs, and both use 192.168.1.0/24 (see newSites). The private address of home2
// is local only at home, although it also fits the office's subnet. a is a public server. home2 is a second node at
// home. newSites (plan_test.go) takes a random seed, and run advances the simulation's clock.
func TestSitesWithTheSameSubnetAreDistinguished(t *testing.T) {
	s := newSites(1)
	addr := s.home2.Networks[0].Addr()
	for _, s.home2.off = range []bool{false, true} { // an outage changes nothing
		s.run(failover, nil)
		for n, want := range map[*node]bool{s.home: false, s.home2: false, s.office: true, s.a: true} {
			if got := n.plan.Sites().IsRemote(addr); got != want {
				t.Errorf("%v is remote for %s: %t, want %t", addr, n.Node, got, want)
			}
		}
	}
}
