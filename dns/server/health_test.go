package server

import (
	"testing"
	"time"

	"github.com/miekg/dns"
)

// The upstream resolver counts as failing after minFailures (3) failures, if the latest query and most recent names
// have failed. The mock from startResolver (server_test.go) responds with SERVFAIL to all names but one. Forget resets
// the statistics.
func TestFailingUpstreams(t *testing.T) {
	upstream := startResolver(t, func(m, q *dns.Msg) {
		if q.Question[0].Name != "works.example." {
			m.Rcode = dns.RcodeServerFailure
		}
	})
	s, addr := start(t, Config{Upstreams: upstreams(upstream)})
	// expect queries the names, and then checks the number of upstreams that are reported as failing.
	expect := func(want int, names ...string) {
		t.Helper()
		for _, name := range names {
			send(t, "udp", addr, query(name, dns.TypeA))
		}
		if got := s.FailingUpstreams(); len(got) != want {
			t.Errorf("after %v: got failing upstreams %v, want %d", names, got, want)
		}
	}
	expect(0, "db.", "web.", "cache.")                  // single labels are probably mistyped Services
	expect(0, "a.example.", "a.example.", "a.example.") // errors for one name are its domain's fault
	expect(1, "b.example.", "c.example.")               // now several names fail
	expect(0, "works.example.")                         // the latest query has succeeded
	expect(1, "d.example.")                             // most recent names have failed
	s.Forget()
	expect(0)
}

// A nil response means that no resolver has responded. Unlike an error response, that counts even for a single name.
func TestFailingUpstreamsExpire(t *testing.T) {
	var all outcomes
	now := time.Now()
	for range minFailures {
		all = all.with("a.example.", nil, now)
	}
	if !all.mostlyFail(now) || all.mostlyFail(now.Add(outcomeWindow)) {
		t.Errorf("want %+v to count as failing until outcomeWindow has passed", all)
	}
}
