package server

import (
	"net"
	"net/netip"
	"testing"

	"github.com/miekg/dns"
)

// discardWriter encodes responses, as a real connection does, and discards them.
type discardWriter struct{ dns.ResponseWriter }

func (discardWriter) RemoteAddr() net.Addr { return &net.UDPAddr{IP: net.IPv4(10, 244, 0, 7), Port: 5} }

func (discardWriter) WriteMsg(m *dns.Msg) error {
	_, err := m.Pack()
	return err
}

// BenchmarkAnswer compares the server ("ours") with the lower bound of a map lookup and encoding ("bare"). The query is
// for a ClusterIP Service in testZone (server_test.go), so nothing is forwarded.
func BenchmarkAnswer(b *testing.B) {
	s := newTestServer(b, Config{})
	q := query("web.default.svc.cluster.local.", dns.TypeA)
	b.Run("ours", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			s.ServeDNS(discardWriter{}, q)
		}
	})
	answers := map[string]dns.RR{}
	for _, r := range s.answer(q, netip.Addr{}).Answer {
		answers[r.Header().Name] = r
	}
	b.Run("bare", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			m := new(dns.Msg).SetReply(q)
			m.Answer = []dns.RR{answers[q.Question[0].Name]}
			_ = discardWriter{}.WriteMsg(m)
		}
	})
}
