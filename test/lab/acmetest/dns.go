package acmetest

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// The zone of a [DNS] server, and the TSIG key that may update it and its subzones.
const (
	Zone       = "example.test"
	TSIGName   = "troupe"
	TSIGSecret = "YSBrZXkgZm9yIHRlc3RzIG9ubHksIDMyIGJ5dGVzLi4="
)

// DNS is an authoritative server that accepts RFC 2136 updates. It forwards nothing.
type DNS struct {
	Addr string // for UDP and TCP

	mu      sync.Mutex
	records []dns.RR
}

// StartDNS runs a server until the test ends.
func StartDNS(t *testing.T, n Network) *DNS {
	t.Helper()
	var tcp net.Listener
	var udp net.PacketConn
	for attempt := 0; udp == nil; attempt++ { // the port may be free for TCP only
		tcp = n.listen(t)
		if err := n.in(func() (err error) {
			udp, err = net.ListenPacket("udp", tcp.Addr().String())
			return err
		}); err != nil {
			if tcp.Close(); attempt == 10 {
				t.Fatal(err)
			}
		}
	}
	d := &DNS{Addr: tcp.Addr().String()}
	for _, server := range []*dns.Server{{Listener: tcp}, {PacketConn: udp}} {
		started := make(chan struct{})
		server.Handler, server.TsigSecret = d, map[string]string{TSIGName + ".": TSIGSecret}
		server.MsgAcceptFunc = func(dns.Header) dns.MsgAcceptAction { return dns.MsgAccept }
		server.NotifyStartedFunc = func() { close(started) }
		go func() { _ = server.ActivateAndServe() }()
		<-started
		t.Cleanup(func() { _ = server.Shutdown() })
	}
	return d
}

// SetAddress replaces the A or AAAA record of host.
func (d *DNS) SetAddress(host string, addr netip.Addr) {
	if addr.Is6() {
		d.replace(&dns.AAAA{Hdr: dns.RR_Header{Name: host + ".", Rrtype: dns.TypeAAAA, Class: dns.ClassINET}, AAAA: addr.AsSlice()})
		return
	}
	d.replace(&dns.A{Hdr: dns.RR_Header{Name: host + ".", Rrtype: dns.TypeA, Class: dns.ClassINET}, A: addr.AsSlice()})
}

// SetNameServer replaces the NS record of [Zone].
func (d *DNS) SetNameServer(host string) {
	d.replace(&dns.NS{Hdr: dns.RR_Header{Name: Zone + ".", Rrtype: dns.TypeNS, Class: dns.ClassINET}, Ns: host + "."})
}

// SetCNAME replaces the CNAME record of name, which may be a wildcard.
func (d *DNS) SetCNAME(name, target string) {
	d.replace(&dns.CNAME{Hdr: dns.RR_Header{Name: name + ".", Rrtype: dns.TypeCNAME, Class: dns.ClassINET}, Target: target + "."})
}

func (d *DNS) replace(record dns.RR) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.records = append(slices.DeleteFunc(d.records, func(r dns.RR) bool {
		return r.Header().Name == record.Header().Name && r.Header().Rrtype == record.Header().Rrtype
	}), record)
}

// TXTRecords returns the number of TXT records.
func (d *DNS) TXTRecords() (n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.records {
		if r.Header().Rrtype == dns.TypeTXT {
			n++
		}
	}
	return n
}

// ServeDNS implements [dns.Handler].
func (d *DNS) ServeDNS(w dns.ResponseWriter, request *dns.Msg) {
	d.mu.Lock()
	defer d.mu.Unlock()
	response := new(dns.Msg).SetReply(request)
	response.Authoritative = true
	switch tsig := request.IsTsig(); {
	case len(request.Question) != 1:
		response.Rcode = dns.RcodeFormatError
	case request.Opcode != dns.OpcodeUpdate:
		d.answer(request.Question[0], response)
	case tsig == nil || w.TsigStatus() != nil || !dns.IsSubDomain(Zone+".", request.Question[0].Name):
		response.Rcode = dns.RcodeNotAuth
	default:
		d.update(request.Ns)
		response.SetTsig(tsig.Hdr.Name, tsig.Algorithm, tsig.Fudge, time.Now().Unix())
	}
	_ = w.WriteMsg(response)
}

// answer follows CNAMEs if it is queried as a recursive resolver.
func (d *DNS) answer(q dns.Question, response *dns.Msg) {
	response.Rcode = dns.RcodeNameError
	for _, r := range d.lookup(dns.CanonicalName(q.Name)) {
		cname, isCNAME := r.(*dns.CNAME)
		if response.Rcode = dns.RcodeSuccess; r.Header().Rrtype == q.Qtype || isCNAME {
			response.Answer = append(response.Answer, r)
		}
		if isCNAME && q.Qtype != dns.TypeCNAME && response.RecursionDesired && len(response.Answer) < 4 {
			d.answer(dns.Question{Name: cname.Target, Qtype: q.Qtype}, response)
		}
	}
}

// lookup returns the records of name, or else those of a wildcard above it.
func (d *DNS) lookup(name string) (exact []dns.RR) {
	var synthesized []dns.RR
	for _, r := range d.records {
		if r.Header().Name == name {
			exact = append(exact, r)
		} else if suffix, ok := strings.CutPrefix(r.Header().Name, "*"); ok && strings.HasSuffix(name, suffix) {
			r = dns.Copy(r)
			r.Header().Name, synthesized = name, append(synthesized, r)
		}
	}
	if len(exact) == 0 {
		return synthesized
	}
	return exact
}

func (d *DNS) update(records []dns.RR) {
	for _, record := range records {
		add := record.Header().Class == dns.ClassINET
		record.Header().Class = dns.ClassINET
		if d.records = slices.DeleteFunc(d.records, func(r dns.RR) bool { return dns.IsDuplicate(r, record) }); add {
			d.records = append(d.records, record)
		}
	}
}
