package server

import (
	"net/netip"
	"time"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/dns/zone"
	"github.com/troupe-sh/troupe/internal/usage"
)

const (
	pendingTimeout  = 2 * time.Second // musl repeats a query after 2.5 s
	pendingInterval = 20 * time.Millisecond
	// maxPending limits the waiting queries. One client can take half.
	maxPending = 256
)

// lookupInZone waits briefly for the records of a pending name, because a container starts before its address has
// reached the zone.
func (s *Server) lookupInZone(q dns.Question, from netip.Addr) (a zone.Answer, inZone bool) {
	pod := s.config.PodAt(from)
	lookup := func() (zone.Answer, bool) {
		z := s.zone.Load()
		a, inZone := z.LookupFor(pod, q.Name, q.Qtype)
		return z.WithOwnAddress(a, pod, from), inZone
	}
	a, inZone = lookup()
	if !a.Pending || !s.pending.TryAcquire(from, 1, usage.Limit[int]{Pool: maxPending}) {
		return a, inZone
	}
	defer s.pending.Release(from, 1)
	for start := time.Now(); a.Pending && time.Since(start) < pendingTimeout; {
		time.Sleep(pendingInterval)
		a, inZone = lookup()
	}
	return a, inZone
}
