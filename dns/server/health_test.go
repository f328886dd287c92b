package server

import (
	"testing"
	"time"

	"github.com/miekg/dns"
)

func TestFailingUpstreams(t *testing.T) {
	upstream := startResolver(t, func(m, q *dns.Msg) {
		if q.Question[0].Name != "works.example." {
			m.Rcode = dns.RcodeServerFailure
		}
	})
	s, addr := start(t, Config{Upstreams: upstreams(upstream)})
	expect := func(want int, names ...string) {
		t.Helper()
		for _, name := range names {
			send(t, "udp", addr, query(name, dns.TypeA))
		}
		if got := s.FailingUpstreams(); len(got) != want {
			t.Errorf("after %v: got failing upstreams %v, want %d", names, got, want)
		}
	}
	expect(0, "db.", "web.", "cache.")
	expect(0, "a.example.", "a.example.", "a.example.")
	expect(1, "b.example.", "c.example.")
	expect(0, "works.example.")
	expect(1, "d.example.")
	s.Forget()
	expect(0)
}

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
