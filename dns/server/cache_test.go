package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

var began = time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)

// A response is cached for its lowest TTL, and at most for maxTTL (30 s). A negative response needs an SOA record,
// whose minimum field also counts (RFC 2308). The two numbers after soa are its TTL and that field. SERVFAIL is cached
// for one second, and 0 means that the response is not cached.
func TestCacheTTL(t *testing.T) {
	const soa = "example.com. %d IN SOA ns.example.com. root.example.com. 1 2 3 4 %d"
	message := func(rcode int, answer, authority string, ttls ...any) *dns.Msg {
		m := &dns.Msg{}
		m.Rcode = rcode
		if answer != "" {
			m.Answer = []dns.RR{record(t, answer)}
		}
		if authority != "" {
			m.Ns = []dns.RR{record(t, fmt.Sprintf(authority, ttls...))}
		}
		return m
	}
	for what, c := range map[string]struct {
		m    *dns.Msg
		want time.Duration
	}{
		"the record's TTL":         {message(dns.RcodeSuccess, "a. 7 IN A 192.0.2.1", ""), 7 * time.Second},
		"the lowest TTL":           {message(dns.RcodeSuccess, "a. 7 IN A 192.0.2.1", soa, 5, 9), 5 * time.Second},
		"a TTL above the limit":    {message(dns.RcodeSuccess, "a. 86400 IN A 192.0.2.1", ""), 30 * time.Second},
		"TTL 0":                    {message(dns.RcodeSuccess, "a. 0 IN A 192.0.2.1", ""), 0},
		"NXDOMAIN, SOA minimum":    {message(dns.RcodeNameError, "", soa, 60, 10), 10 * time.Second},
		"NXDOMAIN, SOA TTL":        {message(dns.RcodeNameError, "", soa, 20, 30), 20 * time.Second},
		"NXDOMAIN above the limit": {message(dns.RcodeNameError, "", soa, 9000, 9000), 30 * time.Second},
		"NODATA":                   {message(dns.RcodeSuccess, "", soa, 60, 10), 10 * time.Second},
		"NODATA without SOA":       {message(dns.RcodeSuccess, "", ""), 0},
		"CNAME to NXDOMAIN":        {message(dns.RcodeNameError, "a. 7 IN CNAME b.", soa, 60, 30), 7 * time.Second},
		"CNAME to NODATA":          {message(dns.RcodeSuccess, "a. 7 IN CNAME b.", soa, 60, 3), 3 * time.Second},
		"CNAME without SOA":        {message(dns.RcodeSuccess, "a. 7 IN CNAME b.", ""), 0},
		"SERVFAIL":                 {message(dns.RcodeServerFailure, "", ""), time.Second},
		"REFUSED":                  {message(dns.RcodeRefused, "", soa, 60, 30), 0},
	} {
		if got := cacheTTL(c.m.SetEdns0(udpSize, true), dns.TypeA); got != c.want {
			t.Errorf("%s: got %s, want %s", what, got, c.want)
		}
	}
}

// The TTL drops by whole seconds, and the record's name is spelled as in the client's query, "A.".
func TestTTLCountsDown(t *testing.T) {
	c := newCache()
	q := question{name: "a.", qtype: dns.TypeA}
	c.put(q, &dns.Msg{Answer: []dns.RR{record(t, "a. 7 IN A 192.0.2.1")}}, began)
	for passed, want := range map[time.Duration]uint32{0: 7, 999 * time.Millisecond: 7, 3 * time.Second: 4, 6999 * time.Millisecond: 1} {
		r, ok := c.get(q, began.Add(passed))
		if !ok {
			t.Fatalf("the entry expired early, after %s", passed)
		}
		if got := r.records(r.Answer, "A.")[0].Header(); got.Ttl != want || got.Name != "A." {
			t.Errorf("after %s: got %v, want the name A. and TTL %d", passed, got, want)
		}
	}
	if _, ok := c.get(q, began.Add(7*time.Second)); ok {
		t.Error("the entry outlived its TTL")
	}
	if c.bytes != 0 || c.entries.Len() != 0 {
		t.Errorf("got %d bytes in %d entries, want an empty cache", c.bytes, c.entries.Len())
	}
}

func TestTheCacheIsBounded(t *testing.T) {
	c := newCache()
	answer := func(size int) *dns.Msg {
		return &dns.Msg{Answer: []dns.RR{&dns.TXT{
			Hdr: dns.RR_Header{Name: "a.", Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: 60}, Txt: []string{strings.Repeat("x", size)},
		}}}
	}
	const many = 100_000
	for i := range many {
		c.put(question{name: fmt.Sprint(i), qtype: dns.TypeTXT}, answer(i%250), began)
		if c.bytes > cacheBytes {
			t.Fatalf("the cache exceeds its limit with %d bytes after %d entries", c.bytes, i)
		}
	}
	if _, ok := c.get(question{name: fmt.Sprint(many - 1), qtype: dns.TypeTXT}, began); !ok {
		t.Error("the newest entry was evicted")
	}
	if _, ok := c.get(question{name: "0", qtype: dns.TypeTXT}, began); ok {
		t.Error("the oldest entry was not evicted")
	}
	if c.bytes < cacheBytes/2 {
		t.Errorf("the cache uses %d of %d bytes, want at least half", c.bytes, cacheBytes)
	}
	again := question{name: fmt.Sprint(many - 1), qtype: dns.TypeTXT}
	for range 10 {
		before := c.bytes
		c.put(again, answer((many-1)%250), began)
		if c.bytes != before {
			t.Fatalf("got %d bytes after replacing an entry, want %d", c.bytes, before)
		}
	}
}
