package server

import (
	"math/rand/v2"
	"net"
	"net/netip"
	"runtime/debug"
	"slices"
	"time"

	"github.com/miekg/dns"
)

// udpSize is the maximum size of a UDP query or response, in bytes. It avoids IP fragmentation on
// practically all paths.
const udpSize = 1232

// ServeDNS implements [dns.Handler]. Any pod can send arbitrary data, so a panic must fail only the
// query that caused it.
func (s *Server) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	from, udp := clientAddress(w.RemoteAddr())
	start := s.metrics.countQuery(q, udp)
	defer func() {
		if r := recover(); r != nil {
			s.metrics.panics.Add(1)
			s.config.Log.Error("recovered from a panic while answering a DNS query", "question", q.String(), "error", r, "stack", string(debug.Stack()))
			_ = w.WriteMsg(new(dns.Msg).SetRcode(q, dns.RcodeServerFailure))
		}
	}()
	log := s.queries.open(from, time.Now())
	m := s.answer(q, from)
	log.record(m, time.Now())
	size := dns.MaxMsgSize
	if udp {
		size = dns.MinMsgSize
		if opt := q.IsEdns0(); opt != nil {
			size = min(max(int(opt.UDPSize()), dns.MinMsgSize), udpSize)
		}
	}
	m.Truncate(size)
	_ = w.WriteMsg(m) // fails only if the client is gone
	s.metrics.countResponse(m, start)
}

func clientAddress(a net.Addr) (from netip.Addr, udp bool) {
	switch a := a.(type) {
	case *net.UDPAddr:
		return a.AddrPort().Addr().Unmap(), true
	case *net.TCPAddr:
		return a.AddrPort().Addr().Unmap(), false
	}
	return netip.Addr{}, false
}

// answer validates a query and returns the full response, before truncation.
func (s *Server) answer(q *dns.Msg, from netip.Addr) *dns.Msg {
	m := new(dns.Msg).SetReply(q)
	m.RecursionAvailable = true
	opt, ok := findOPT(q)
	if opt != nil {
		m.SetEdns0(udpSize, opt.Do())
	}
	switch {
	case q.Opcode != dns.OpcodeQuery:
		m.Rcode = dns.RcodeNotImplemented
	case !ok || len(q.Question) != 1: // the library checks only the count in the header
		m.Rcode = dns.RcodeFormatError
	case opt != nil && opt.Version() != 0:
		m.Rcode = dns.RcodeBadVers
	case q.Question[0].Qclass != dns.ClassINET || isMetaType(q.Question[0].Qtype):
		m.Rcode = dns.RcodeRefused
	default:
		dnssecOK := opt != nil && opt.Do()
		s.resolve(m, q, dnssecOK, from)
	}
	return m
}

// findOPT returns the OPT record of a query, if any. It returns false if there are several.
func findOPT(q *dns.Msg) (found *dns.OPT, ok bool) {
	for _, r := range q.Extra {
		if opt, ok := r.(*dns.OPT); ok {
			if found != nil {
				return found, false
			}
			found = opt
		}
	}
	return found, true
}

// isMetaType reports whether qtype requests something other than a name's records, such as a zone
// transfer.
func isMetaType(qtype uint16) bool {
	return qtype == dns.TypeNone || qtype == dns.TypeOPT || qtype >= dns.TypeTKEY && qtype < dns.TypeANY
}

// resolve fills in m from the zone, and forwards names that are outside it.
func (s *Server) resolve(m, q *dns.Msg, dnssecOK bool, from netip.Addr) {
	requested := q.Question[0]
	name := requested.Name
	a, inZone := s.lookupInZone(requested, from)
	if inZone {
		m.Authoritative = true
		m.Rcode = a.Rcode
		m.Answer = a.Answer
		m.Ns = a.Ns
		m.Extra = append(m.Extra, a.Extra...)
		if a.Alias == "" {
			m.Answer = shuffled(m.Answer, requested.Qtype)
			return
		}
		name = a.Alias // a CNAME that leaves the zone, so its target is forwarded
	}
	forwarded := question{name: dns.CanonicalName(name), qtype: requested.Qtype, dnssecOK: dnssecOK, checkingDisabled: q.CheckingDisabled, authenticatedData: q.AuthenticatedData}
	domainForwarder := s.routes.Load().find(forwarded.name)
	fromPod := s.config.Clients.Contains(from)
	found, err := domainForwarder.resolve(forwarded, from, fromPod)
	// FORMERR and the extended codes of EDNS concern the upstream query, not the client's.
	const maxHeaderRcode = 0xf
	if err != nil || found.Rcode > maxHeaderRcode || found.Rcode == dns.RcodeFormatError {
		m.Rcode, m.Answer = dns.RcodeServerFailure, nil
		return
	}
	m.Rcode = found.Rcode
	m.AuthenticatedData = !inZone && found.AuthenticatedData && (dnssecOK || q.AuthenticatedData)
	fromZone := slices.Clip(m.Answer) // so that append does not write into the zone's slice
	m.Answer = shuffled(append(fromZone, found.records(found.Answer, name)...), requested.Qtype)
	m.Ns = found.records(found.Ns, name)
	m.Extra = append(m.Extra, found.records(found.Extra, name)...)
}

// shuffled returns answer with its addresses in random order, because most clients use the first.
func shuffled(answer []dns.RR, qtype uint16) []dns.RR {
	if len(answer) < 2 || qtype != dns.TypeA && qtype != dns.TypeAAAA {
		return answer
	}
	out := slices.Clone(answer)
	from := slices.IndexFunc(out, func(r dns.RR) bool { return r.Header().Rrtype == qtype })
	if from < 0 {
		return out
	}
	addresses := out[from:] // after the CNAMEs
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	return out
}
