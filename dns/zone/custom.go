package zone

import (
	"net/netip"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/dns/custom"
)

// With returns z with records for names outside the cluster domain, in place of those that it had.
func (z *Zone) With(records custom.Records) *Zone {
	next := *z
	next.custom = records
	return &next
}

// outside finds a name that is not in the cluster domain.
func (z *Zone) outside(name string) (node, bool) {
	record, ok := z.custom.Find(name)
	if !ok {
		return z.reverseNode(name)
	}
	n := node{apex: name, exists: true}
	if record.Alias != "" {
		n.alias = &dns.CNAME{Hdr: header(name, dns.TypeCNAME), Target: record.Alias}
	}
	for _, inFamily := range []func(netip.Addr) bool{netip.Addr.Is4, netip.Addr.Is6} { // node.records needs them sorted by type
		for _, a := range record.Addresses {
			if inFamily(a) {
				n.set = append(n.set, addressRecord(name, a))
			}
		}
	}
	return n, true
}
