package server

import (
	"net/netip"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/internal/repeats"
)

// lookups finds the names that pods fail to resolve. Most negative responses are harmless steps along
// the search path. A lookup of NAME has failed only if both NAME.NAMESPACE.svc.DOMAIN, which a
// resolver tries first, and NAME itself, which it tries last, do not exist.
type lookups struct {
	// Both count names by the client's address.
	searched repeats.Counter[netip.Addr, string] // the first step of the search path has failed
	failed   repeats.Counter[netip.Addr, string] // the last step has failed too
}

// record notes a failed A query: as the start of a search if the name has the form NAME.NAMESPACE.svc.DOMAIN,
// or as a failed lookup if the client has started a search for it.
func (l *lookups) record(client netip.Addr, response *dns.Msg) {
	unresolved := response.Rcode == dns.RcodeNameError || response.Rcode == dns.RcodeServerFailure
	isTypeA := len(response.Question) == 1 && response.Question[0].Qtype == dns.TypeA
	if !unresolved || !isTypeA {
		return
	}
	name := strings.TrimSuffix(strings.ToLower(response.Question[0].Name), ".")
	now := time.Now()
	if l.searched.Has(client, name, now) {
		l.failed.Add(client, name, now)
	} else if svc := strings.LastIndex(name, ".svc."); svc > 0 {
		if namespace := strings.LastIndexByte(name[:svc], '.'); namespace > 0 {
			l.searched.Add(client, name[:namespace], now)
		}
	}
}

// FailedLookups returns the names that each client has recently failed to resolve.
func (s *Server) FailedLookups() map[netip.Addr][]repeats.Failure[string] {
	return s.lookups.failed.Recent(time.Now())
}

// InZone reports whether a fully qualified name exists in the cluster's zone. A CNAME to a name outside the zone
// does not count, because the zone cannot tell whether its target resolves.
func (s *Server) InZone(name string) bool {
	z := s.zone.Load()
	if z == nil {
		return false
	}
	a, inZone := z.Lookup(dns.Fqdn(name), dns.TypeA)
	return inZone && a.Rcode == dns.RcodeSuccess && a.Alias == ""
}
