package proxy

import (
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/dnsport"
	"github.com/troupe-sh/troupe/cluster/feed"
)

// trackDNSPort applies [dnsport.Annotation], which can change while the agent runs: a new cluster has no
// namespaces at first, and a restore replaces them.
func (s *state) trackDNSPort(changes []feed.ObjectChange) (todo []effect) {
	for _, c := range changes {
		if c.Key != dnsport.Holder || c.Object == nil {
			continue
		}
		standard := dnsport.IsStandard(c.Object)
		s.tables[clusternet.IPv4].setOtherPolicies(standard)
		if !standard && !s.warnedOfDNSPort {
			todo = append(todo, logDNSPort{})
		}
		s.warnedOfDNSPort = !standard
	}
	return todo
}

// setOtherPolicies changes the table's Env.OtherPolicies, and its rules if it has a plan.
func (t *table) setOtherPolicies(on bool) {
	t.env.OtherPolicies = on
	if t.plan != nil {
		t.change = t.change.Then(t.plan.SetOtherPolicies(on))
	}
}
