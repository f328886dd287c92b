package server

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/dns/lookup"
)

// The server logs each pod's latest queries for diagnosis, with names in lower case and without the final dot. After
// ForgetClient, even a query that was still in progress must not show up for the next pod with that IP.
func TestEachClientHasItsOwnBoundedQueryLog(t *testing.T) {
	var s Server
	quiet, busy, now := netip.MustParseAddr("10.244.0.2"), netip.MustParseAddr("10.244.0.3"), time.Now()
	failure := func(name string) *dns.Msg {
		return new(dns.Msg).SetRcode(new(dns.Msg).SetQuestion(name, dns.TypeA), dns.RcodeServerFailure)
	}
	s.queries.open(quiet, now).record(failure("DB."), now)
	for i := range 2 * maxLoggedNames {
		s.queries.open(busy, now).record(failure(fmt.Sprint(i, ".test.")), now)
	}
	if got := s.Queries(quiet); len(got) != 1 || got[0].Name != "db" || got[0].Result != lookup.Failed {
		t.Errorf("the quiet client has %v, want one failure of db", got)
	}
	if got := len(s.Queries(busy)); got != maxLoggedNames {
		t.Errorf("the busy client has %d names, want %d", got, maxLoggedNames)
	}
	inProgress := s.queries.open(quiet, now)
	s.ForgetClient(quiet)
	inProgress.record(failure("late."), now)
	if got := s.Queries(quiet); len(got) > 0 {
		t.Errorf("the address's next owner inherits %v", got)
	}
}
