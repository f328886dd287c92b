package server

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"

	"github.com/troupe-sh/troupe/internal/must"
)

// startResolver (server_test.go) starts a mock upstream resolver, whose callback fills in the response m to the query
// q. The first upstream is the primary, and the second is the fallback. dropQuery as the callback sends no response.
// The server under test has one relevant Service, web, at 10.96.1.1, and find(".") returns its route for all external
// names.

// The addresses in the responses, which show which resolver has responded.
const primaryIP, fallbackIP = "192.0.2.1", "192.0.2.2"

// answerWith adds an address record to every response.
func answerWith(ip string) func(m, q *dns.Msg) {
	return func(m, q *dns.Msg) {
		header := dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 3600}
		m.Answer = append(m.Answer, &dns.A{Hdr: header, A: net.ParseIP(ip)})
	}
}

func lookUp(s *Server, name string) *dns.Msg { return s.answer(query(name, dns.TypeA), netip.Addr{}) }

func expectAddress(t *testing.T, s *Server, name, want string) *dns.Msg {
	t.Helper()
	m := lookUp(s, name)
	if !slices.Equal(addresses(m), []string{want}) {
		t.Fatalf("want the address %s, got\n%v", want, m)
	}
	return m
}

func expectServerFailure(t *testing.T, s *Server, name string) {
	t.Helper()
	if m := lookUp(s, name); m.Rcode != dns.RcodeServerFailure {
		t.Errorf("want SERVFAIL, got\n%v", m)
	}
}

// One broken name must not divert all queries, because the fallback may not know internal names. For the same reason,
// its records get maxFallbackTTL (5 s) instead of maxTTL (30 s).
func TestOnlyTheFailedQueryGoesToTheFallback(t *testing.T) {
	for name, fail := range map[string]func(m, q *dns.Msg){
		"no response":                dropQuery,
		"SERVFAIL":                   func(m, _ *dns.Msg) { m.Rcode = dns.RcodeServerFailure },
		"FORMERR":                    func(m, _ *dns.Msg) { m.Rcode = dns.RcodeFormatError },
		"NOTAUTH":                    func(m, _ *dns.Msg) { m.Rcode = dns.RcodeNotAuth },
		"REFUSED without a question": func(m, _ *dns.Msg) { m.Rcode, m.Question = dns.RcodeRefused, nil },
		"no recursion":               func(m, _ *dns.Msg) { m.RecursionAvailable = false },
		"truncated over TCP too":     func(m, _ *dns.Msg) { m.Truncated = true },
	} {
		t.Run(name, func(t *testing.T) {
			primary := startResolver(t, func(m, q *dns.Msg) {
				if q.Question[0].Name == "broken.test." {
					fail(m, q)
				} else {
					answerWith(primaryIP)(m, q)
				}
			})
			s := newTestServer(t, Config{Upstreams: upstreams(primary, startResolver(t, answerWith(fallbackIP)))})
			if ttl := expectAddress(t, s, "broken.test.", fallbackIP).Answer[0].Header().Ttl; ttl != 5 {
				t.Errorf("the fallback's record has TTL %d, want 5", ttl)
			}
			must.Eventually(t, deadline, "no health check is running", func() bool { return !s.routes.Load().find(".").upstreams[0].checking.Load() })
			if ttl := expectAddress(t, s, "office.test.", primaryIP).Answer[0].Header().Ttl; ttl != 30 {
				t.Errorf("the first resolver's record has TTL %d, want 30", ttl)
			}
		})
	}
}

// The health check queries ".". The primary never responds to that, so it must recover through ordinary queries.
func TestUnreachableResolverIsTriedLastUntilItRecovers(t *testing.T) {
	t.Parallel()
	var recovered atomic.Bool
	primary := startResolver(t, func(m, q *dns.Msg) {
		answerWith(primaryIP)(m, q)
		if !recovered.Load() || q.Question[0].Name == "." {
			dropQuery(m, q)
		}
	})
	s := newTestServer(t, Config{Upstreams: upstreams(primary, startResolver(t, answerWith(fallbackIP)))})
	all := s.routes.Load().find(".").upstreams
	expectAddress(t, s, "a.test.", fallbackIP)
	must.Eventually(t, deadline, "the health check fails", all[0].unreachable)
	recovered.Store(true)
	var tried []*upstream
	queryInOrder(all, question{name: "b.test.", qtype: dns.TypeA}, func(u *upstream) { tried = append(tried, u) })
	if tried[0] != all[1] {
		t.Error("the unreachable resolver was tried first")
	}
	n := 0
	must.Eventually(t, deadline, "the first resolver is in use again", func() bool {
		n++
		return slices.Contains(addresses(lookUp(s, fmt.Sprintf("n%d.test.", n))), primaryIP)
	})
}

// The resolver responds only to its first packet, after the retransmission and the failover.
func TestLateResponseIsAccepted(t *testing.T) {
	t.Parallel()
	fallback := startResolver(t, dropQuery)
	var packets atomic.Int32
	slow := startResolver(t, func(m, q *dns.Msg) {
		if packets.Add(1) > 1 {
			dropQuery(m, q)
			return
		}
		must.Eventually(t, deadline, "the failover", func() bool { return fallback.total() > 0 })
		answerWith(primaryIP)(m, q)
	})
	expectAddress(t, newTestServer(t, Config{Upstreams: upstreams(slow, fallback)}), "slow.test.", primaryIP)
}

func TestLostQueryIsRetransmitted(t *testing.T) {
	t.Parallel()
	var packets atomic.Int32
	lossy := startResolver(t, func(m, q *dns.Msg) {
		answerWith(primaryIP)(m, q)
		if packets.Add(1) == 1 {
			dropQuery(m, q)
		}
	})
	expectAddress(t, newTestServer(t, Config{Upstreams: upstreams(lossy)}), "a.test.", primaryIP)
}

// Despite each kind of malformed or stray UDP packet, the client gets all records, if necessary through a retry over
// TCP. 100 records exceed the 1,232 bytes that the server advertises, and a DNS header has 12 bytes. 400 records also
// exceed its read buffer of 4,096 bytes.
func TestSloppyUDPResponses(t *testing.T) {
	pack := func(m *dns.Msg) []byte {
		packet, err := m.Pack()
		if err != nil {
			t.Errorf("encode the response: %v", err)
		}
		return packet
	}
	afterStray := func(change func(*dns.Msg)) func(*dns.Msg) [][]byte {
		return func(m *dns.Msg) [][]byte {
			stray := m.Copy()
			stray.Answer = nil
			change(stray)
			return [][]byte{pack(stray), pack(m)}
		}
	}
	whole := func(m *dns.Msg) [][]byte { return [][]byte{pack(m)} }
	for name, c := range map[string]struct {
		records int
		packets func(*dns.Msg) [][]byte
	}{
		"larger than advertised":     {100, whole},
		"larger than the buffer":     {400, whole},
		"cut in a record":            {100, func(m *dns.Msg) [][]byte { m.Truncated = true; return [][]byte{pack(m)[:512]} }},
		"cut in a record without TC": {100, func(m *dns.Msg) [][]byte { return [][]byte{pack(m)[:512]} }},
		"only a header with TC":      {100, func(m *dns.Msg) [][]byte { m.Truncated = true; return [][]byte{pack(m)[:12]} }},
		"trailing bytes":             {1, func(m *dns.Msg) [][]byte { return [][]byte{append(pack(m), 0, 0)} }},
		"question in upper case":     {1, func(m *dns.Msg) [][]byte { m.Question[0].Name = "A.TEST."; return whole(m) }},
		"after a short packet":       {1, func(m *dns.Msg) [][]byte { return [][]byte{{1}, pack(m)} }},
		"after another ID":           {1, afterStray(func(m *dns.Msg) { m.Id++ })},
		"after another name":         {1, afterStray(func(m *dns.Msg) { m.Question[0].Name = "b.test." })},
		"after another class":        {1, afterStray(func(m *dns.Msg) { m.Question[0].Qclass = dns.ClassCHAOS })},
		"after an echo of the query": {1, afterStray(func(m *dns.Msg) { m.Response = false })},
	} {
		t.Run(name, func(t *testing.T) {
			addr := serveDNS(t, func(w dns.ResponseWriter, q *dns.Msg) {
				m := new(dns.Msg).SetReply(q)
				for range c.records {
					answerWith(primaryIP)(m, q)
				}
				packets := whole
				if _, udp := clientAddress(w.RemoteAddr()); udp {
					packets = c.packets
				}
				for _, packet := range packets(m) {
					_, _ = w.Write(packet)
				}
			})
			m := lookUp(newTestServer(t, Config{Upstreams: func() []string { return []string{addr} }}), "a.test.")
			if len(m.Answer) != c.records {
				t.Errorf("got %s with %d records, want %d", dns.RcodeToString[m.Rcode], len(m.Answer), c.records)
			}
		})
	}
}

// The upstream resolver forwards names under "loop." back to the server, and resolves the others itself.
func TestLoopAffectsOnlyItsOwnZone(t *testing.T) {
	addr, listen := reserveAddress(t)
	log := &logBuffer{}
	looping := startResolver(t, func(m, q *dns.Msg) {
		if !strings.HasSuffix(q.Question[0].Name, ".loop.") {
			answerWith(primaryIP)(m, q)
			return
		}
		// The test can end before the server has responded to the last probe.
		if response, err := exchange(t.Context(), addr.String(), q); err == nil {
			m.Rcode = response.Rcode
		}
	})
	s, _ := start(t, Config{Addr: addr, Listen: listen, Upstreams: upstreams(looping), Log: slog.New(slog.NewTextHandler(log, nil))})
	for _, name := range []string{"a", "b"} {
		expectServerFailure(t, s, name+".loop.")
		expectAddress(t, s, name+".test.", primaryIP)
	}
	if !log.has("DNS forwarding loop") || !log.has(looping.addr) {
		t.Error("the log does not name the looping resolver")
	}
	if log.has("cannot resolve names") {
		t.Error("a looping query timed out, want it to fail on detection")
	}
	if n := looping.queried("a.loop."); n > 3 {
		t.Errorf("the resolver got the query %d times, want at most 3 with retransmissions", n)
	}
	s.Customize(nil, map[string][]string{".": {looping.addr, startResolver(t, answerWith(fallbackIP)).addr}})
	expectAddress(t, s, "a.loop.", fallbackIP)
}

// One client can have half of the maxWaiting pending queries of a domain. The test uses up that share for the zero
// address, which is the client in lookUp.
func TestOverloadAffectsOnlyItsOwnClientAndDomain(t *testing.T) {
	up := startResolver(t, answerWith(primaryIP))
	s := newTestServer(t, Config{Upstreams: upstreams(up)})
	s.Customize(nil, map[string][]string{"corp.": {up.addr}})
	waiting := &s.routes.Load().find("corp.").waiting
	waiting.Charge(netip.Addr{}, maxWaiting/2)
	if m := s.answer(query("b.corp.", dns.TypeA), netip.MustParseAddr("10.244.0.2")); m.Rcode != dns.RcodeSuccess {
		t.Errorf("another client got %v", m)
	}
	expectServerFailure(t, s, "a.corp.")
	expectAddress(t, s, "a.test.", primaryIP)
	expectAddress(t, s, "web.default.svc.cluster.local.", "10.96.1.1")
	waiting.Release(netip.Addr{}, 1)
	expectAddress(t, s, "a.corp.", primaryIP)
}

func TestServerDoesNotForwardToItself(t *testing.T) {
	addr := freeAddress(t)
	s, _ := start(t, Config{Addr: addr, Upstreams: func() []string { return []string{addr.String()} }})
	expectServerFailure(t, s, "a.test.")
	if n := len(s.routes.Load().find(".").upstreams); n != 0 {
		t.Errorf("got %d upstream resolvers, want none", n)
	}
}

func TestADBitIsForwarded(t *testing.T) {
	validating := startResolver(t, func(m, q *dns.Msg) {
		answerWith(primaryIP)(m, q)
		m.AuthenticatedData = q.AuthenticatedData
	})
	s := newTestServer(t, Config{Upstreams: upstreams(validating)})
	for _, want := range []bool{false, true} {
		q := query("signed.test.", dns.TypeA)
		q.AuthenticatedData = want
		if got := s.answer(q, netip.Addr{}).AuthenticatedData; got != want {
			t.Errorf("got AD=%v, want %v as in the query", got, want)
		}
	}
}
