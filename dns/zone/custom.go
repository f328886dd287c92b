package zone

import (
	"net/netip"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/dns/custom"
)

// With returns a copy of z whose custom records, for names outside the cluster domain, are replaced by records.
func (z *Zone) With(records custom.Records) *Zone {
	next := *z
	next.custom = records
	return &next
}

// lookupOutsideDomain looks up a name outside the cluster domain: first in the custom records, then as a reverse
// (PTR) name. It returns false if the zone does not answer for the name.
func (z *Zone) lookupOutsideDomain(name string) (nameRecords, bool) {
	record, ok := z.custom.Find(name)
	if !ok {
		return z.lookupReverse(name)
	}
	n := nameRecords{apex: name, exists: true}
	if record.Alias != "" {
		n.alias = &dns.CNAME{Hdr: header(name, dns.TypeCNAME), Target: record.Alias}
	}
	for _, inFamily := range []func(netip.Addr) bool{netip.Addr.Is4, netip.Addr.Is6} { // nameRecords.records needs them sorted by type
		for _, a := range record.Addresses {
			if inFamily(a) {
				n.rrs = append(n.rrs, addressRecord(name, a))
			}
		}
	}
	return n, true
}
