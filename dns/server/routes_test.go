package server

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/dns/custom"
)

// constantResolver starts a resolver that answers every query with one address.
func constantResolver(t *testing.T, ip string) string {
	return startResolver(t, answerWith(ip)).addr
}

// Custom records win over upstreams, and the upstream of the longest matching domain wins over the host's resolver. In
// testZone, the Service web has the IP 10.96.1.1, and site is an ExternalName for www.example.com.
func TestCustomRecordsAndUpstreams(t *testing.T) {
	host, corp, lab := constantResolver(t, "192.0.2.1"), constantResolver(t, "192.0.2.2"), constantResolver(t, "192.0.2.3")
	s := newTestServer(t, Config{Upstreams: func() []string { return []string{host} }})
	customize := func(records, upstreams string) {
		r, err := custom.ParseRecords(records)
		u, err2 := custom.ParseUpstreams(upstreams)
		if err != nil || err2 != nil {
			t.Fatal(err, err2)
		}
		s.Customize(r, u)
	}
	// expect compares each name's response code, followed by the values of its records.
	expect := func(qtype uint16, answers map[string]string) {
		t.Helper()
		for name, want := range answers {
			m := s.answer(query(name, qtype), netip.Addr{})
			got := []string{dns.RcodeToString[m.Rcode]}
			for _, record := range m.Answer {
				got = append(got, dns.Field(record, 1))
			}
			if strings.Join(got, " ") != want {
				t.Errorf("%s: got %v, want %s", name, got, want)
			}
		}
	}
	customize("nas.corp=10.0.0.5,*.apps.test=web.default.svc.cluster.local,www.example.com=wiki.corp,loop.test=loop.test", "corp="+corp+",lab.corp="+lab)
	s.Publish(testZone())
	expect(dns.TypeA, map[string]string{
		"NAS.corp.":                       "NOERROR 10.0.0.5",
		"shop.apps.test.":                 "NOERROR web.default.svc.cluster.local. 10.96.1.1",
		"site.default.svc.cluster.local.": "NOERROR www.example.com. wiki.corp. 192.0.2.2",
		"loop.test.":                      "SERVFAIL",
		"corp.":                           "NOERROR 192.0.2.2",
		"db.LAB.corp.":                    "NOERROR 192.0.2.3",
		"megacorp.":                       "NOERROR 192.0.2.1",
	})
	expect(dns.TypeAAAA, map[string]string{"nas.corp.": "NOERROR"})
	// This removes the records. An upstream without a domain replaces the host's resolver.
	customize("", lab)
	expect(dns.TypeA, map[string]string{"nas.corp.": "NOERROR 192.0.2.3", "megacorp.": "NOERROR 192.0.2.3"})
}
