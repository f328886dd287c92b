package meshplan_test

import "testing"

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
