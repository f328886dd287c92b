package proxy

import (
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/dnsport"
	"github.com/troupe-sh/troupe/cluster/feed"
)

// trackDNSPort applies [dnsport.Annotation], which can change while the agent runs: a new cluster has no
// namespaces at first, and a restore replaces them.
func (p *proxy) trackDNSPort(changes []feed.ObjectChange) {
	for _, c := range changes {
		if c.Key != dnsport.Holder || c.Object == nil {
			continue
		}
		standard := dnsport.IsStandard(c.Object)
		p.tables[clusternet.IPv4].setOtherPolicies(standard)
		if !standard && !p.warnedOfDNSPort {
			p.config.Log.Warn("the CNI plugin's egress policies see cluster DNS at port 7453: allow port 53 in them, then set --cni-standard-dns-port")
		}
		p.warnedOfDNSPort = !standard
	}
}

// setOtherPolicies changes the table's Env.OtherPolicies, and its rules if it has a plan.
func (t *table) setOtherPolicies(on bool) {
	t.env.OtherPolicies = on
	if t.plan != nil {
		t.change = t.change.Then(t.plan.SetOtherPolicies(on))
	}
}
