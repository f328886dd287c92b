package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus/testutil"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/dns/zone"
	"github.com/troupe-sh/troupe/internal/must"
)

// deadline limits how long a test waits for an event.
const deadline = 3 * time.Minute

// logBuffer collects log output. It is safe for concurrent use.
type logBuffer struct {
	mu  sync.Mutex
	all strings.Builder
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all.Write(b)
}

func (l *logBuffer) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.all.String(), text)
}

// freeAddress returns a loopback address whose UDP and TCP ports are unused.
func freeAddress(t testing.TB) netip.AddrPort {
	t.Helper()
	packets, connections := listenOnLoopback(t)
	defer packets.Close()
	defer connections.Close()
	return connections.Addr().(*net.TCPAddr).AddrPort()
}

// listenOnLoopback opens a UDP and a TCP socket on the same port.
func listenOnLoopback(t testing.TB) (net.PacketConn, net.Listener) {
	t.Helper()
	for range 100 {
		connections, err := net.Listen("tcp4", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if packets, err := net.ListenPacket("udp4", connections.Addr().String()); err == nil {
			return packets, connections
		}
		connections.Close()
	}
	t.Fatal("no free port")
	return nil, nil
}

// testZone has a ClusterIP Service, a large headless Service and ExternalName Services.
func testZone() *zone.Zone {
	e := zone.New(zone.Options{Domain: "cluster.local", Server: netip.MustParseAddr("10.96.0.10")}).Edit()
	e.Namespace("default")
	add := func(name string, spec corev1.ServiceSpec) {
		e.Service(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: spec})
	}
	add("web", corev1.ServiceSpec{ClusterIP: "10.96.1.1", Ports: []corev1.ServicePort{{Name: "http", Port: 80}}})
	add("many", corev1.ServiceSpec{ClusterIP: "None"})
	s := &discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "many-1", Labels: map[string]string{discoveryv1.LabelServiceName: "many"}}}
	for i := range 100 {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{Addresses: []string{fmt.Sprintf("10.244.0.%d", i)}})
	}
	e.Slice(s)
	for name, target := range map[string]string{"site": "www.example.com", "ring": "ring.default.svc.cluster.local", "lost": "lost.example.com"} {
		add(name, corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: target})
	}
	return e.Done(1)
}

// start runs a server until the test ends.
func start(t testing.TB, c Config) (*Server, string) {
	t.Helper()
	s := newTestServer(t, c)
	run(t, s)
	return s, s.config.Addr.String()
}

// reserveAddress returns Config.Addr and Config.Listen. The sockets stay open, so that no other socket gets their port.
func reserveAddress(t testing.TB) (netip.AddrPort, func(context.Context, netip.AddrPort) (*net.UDPConn, *net.TCPListener, error)) {
	t.Helper()
	packets, connections := listenOnLoopback(t)
	t.Cleanup(func() {
		packets.Close()
		connections.Close()
	})
	listen := func(context.Context, netip.AddrPort) (*net.UDPConn, *net.TCPListener, error) {
		return packets.(*net.UDPConn), connections.(*net.TCPListener), nil
	}
	return connections.Addr().(*net.TCPAddr).AddrPort(), listen
}

// newTestServer returns a server that has a zone but is not listening yet.
func newTestServer(t testing.TB, c Config) *Server {
	t.Helper()
	if !c.Addr.IsValid() {
		c.Addr, c.Listen = reserveAddress(t)
	}
	if c.Upstreams == nil {
		c.Upstreams = func() []string { return nil }
	}
	if c.Log == nil {
		c.Log = slog.New(slog.NewTextHandler(io.Discard, nil))
	}
	s := New(c)
	s.Publish(testZone())
	return s
}

func run(t testing.TB, s *Server) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
	})
}

func query(name string, qtype uint16) *dns.Msg { return new(dns.Msg).SetQuestion(name, qtype) }

// send repeats m until it gets a response, because the server may not be listening yet. Until then,
// the client can be assigned the server's port and receive its own query.
func send(t testing.TB, network, addr string, m *dns.Msg) *dns.Msg {
	t.Helper()
	c := dns.Client{Net: network, Timeout: deadline}
	var answer *dns.Msg
	must.Eventually(t, deadline, "a response from "+addr, func() bool {
		var err error
		answer, _, err = c.Exchange(m, addr)
		return err == nil && answer.Response
	})
	return answer
}

// mockResolver is a local upstream resolver that counts its queries.
type mockResolver struct {
	addr string
	mu   sync.Mutex
	seen map[string]int
}

func (r *mockResolver) queried(name string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.seen[name]
}

func (r *mockResolver) total() (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, count := range r.seen {
		n += count
	}
	return n
}

// startResolver starts a mockResolver. answer fills in the response m to the query q.
func startResolver(t testing.TB, answer func(m, q *dns.Msg)) *mockResolver {
	t.Helper()
	r := &mockResolver{seen: map[string]int{}}
	r.addr = serveDNS(t, func(w dns.ResponseWriter, q *dns.Msg) {
		r.mu.Lock()
		r.seen[q.Question[0].Name]++
		r.mu.Unlock()
		m := new(dns.Msg).SetReply(q)
		m.RecursionAvailable = true
		answer(m, q)
		if m.Id != q.Id {
			return // see dropQuery
		}
		if _, udp := w.RemoteAddr().(*net.UDPAddr); udp {
			m.Truncate(dns.MinMsgSize)
		}
		_ = w.WriteMsg(m)
	})
	return r
}

// serveDNS serves handler over UDP and TCP until the test ends, and returns the address.
func serveDNS(t testing.TB, handler dns.HandlerFunc) string {
	t.Helper()
	packets, connections := listenOnLoopback(t)
	for _, s := range []*dns.Server{{PacketConn: packets}, {Listener: connections}} {
		up := make(chan struct{})
		s.Handler, s.NotifyStartedFunc = handler, func() { close(up) }
		go func() { _ = s.ActivateAndServe() }()
		<-up
		t.Cleanup(func() { _ = s.Shutdown() })
	}
	return connections.Addr().String()
}

func record(t testing.TB, text string) dns.RR {
	t.Helper()
	r, err := dns.NewRR(text)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// exampleZone serves example.com.
func exampleZone(t testing.TB) func(m, q *dns.Msg) {
	soa := record(t, "example.com. 60 IN SOA ns.example.com. root.example.com. 1 2 3 4 30")
	return func(m, q *dns.Msg) {
		name := q.Question[0].Name
		switch {
		case name == "www.example.com." && q.Question[0].Qtype == dns.TypeA:
			m.Answer = []dns.RR{record(t, "www.example.com. 60 IN CNAME www2.example.com."), record(t, "www2.example.com. 60 IN A 192.0.2.1")}
		case name == "long.example.com.":
			for i := range 100 {
				m.Answer = append(m.Answer, record(t, fmt.Sprintf("long.example.com. 60 IN A 192.0.2.%d", i)))
			}
		case name == "fleeting.example.com.":
			m.Answer = []dns.RR{record(t, "fleeting.example.com. 0 IN A 192.0.2.3")}
		case name == "refused.example.com.":
			m.Rcode = dns.RcodeRefused
		case name == "www.example.com.":
			m.Ns = []dns.RR{soa}
		default:
			m.Rcode, m.Ns = dns.RcodeNameError, []dns.RR{soa}
		}
	}
}

func upstreams(all ...*mockResolver) func() []string {
	return func() (addrs []string) {
		for _, r := range all {
			addrs = append(addrs, r.addr)
		}
		return addrs
	}
}

func addresses(m *dns.Msg) (found []string) {
	for _, r := range m.Answer {
		if a, ok := r.(*dns.A); ok {
			found = append(found, a.A.String())
		}
	}
	return found
}

func TestClusterNames(t *testing.T) {
	_, addr := start(t, Config{})
	for _, network := range []string{"udp", "tcp"} {
		m := send(t, network, addr, query("Web.default.svc.cluster.local.", dns.TypeA))
		if m.Rcode != dns.RcodeSuccess || !m.Authoritative || !m.RecursionAvailable || !slices.Equal(addresses(m), []string{"10.96.1.1"}) || m.Answer[0].Header().Name != "Web.default.svc.cluster.local." {
			t.Errorf("%s: want an authoritative answer of 10.96.1.1, spelled as in the query, got\n%v", network, m)
		}
		if m = send(t, network, addr, query("none.default.svc.cluster.local.", dns.TypeA)); m.Rcode != dns.RcodeNameError || len(m.Ns) != 1 {
			t.Errorf("%s: want NXDOMAIN with an SOA record, got\n%v", network, m)
		}
		if m = send(t, network, addr, query("ring.default.svc.cluster.local.", dns.TypeA)); m.Rcode != dns.RcodeServerFailure || len(m.Answer) != 0 {
			t.Errorf("%s: want SERVFAIL for a CNAME loop, got\n%v", network, m)
		}
		if m = send(t, network, addr, query("www.example.com.", dns.TypeA)); m.Rcode != dns.RcodeServerFailure {
			t.Errorf("%s: want SERVFAIL without an upstream resolver, got\n%v", network, m)
		}
	}
}

// The Service's 100 addresses exceed udpSize (1,232 bytes), so only TCP returns all of them.
func TestResponseSizeLimits(t *testing.T) {
	_, addr := start(t, Config{})
	const name = "many.default.svc.cluster.local."
	edns := func(size uint16) *dns.Msg { return query(name, dns.TypeA).SetEdns0(size, false) }
	for _, c := range []struct {
		what, network string
		m             *dns.Msg
		limit         int
		all           bool
	}{
		{"UDP without EDNS", "udp", query(name, dns.TypeA), dns.MinMsgSize, false},
		{"UDP with a size below the minimum", "udp", edns(100), dns.MinMsgSize, false},
		{"UDP with the maximum size", "udp", edns(udpSize), udpSize, false},
		{"UDP with a size above the maximum", "udp", edns(65535), udpSize, false},
		{"TCP", "tcp", query(name, dns.TypeA), dns.MaxMsgSize, true},
	} {
		t.Run(c.what, func(t *testing.T) {
			m := send(t, c.network, addr, c.m)
			if m.Truncated == c.all || (len(m.Answer) == 100) != c.all {
				t.Errorf("got %d of 100 addresses and TC=%v, want TC=%v", len(m.Answer), m.Truncated, !c.all)
			}
			if m.Compress = true; m.Len() > c.limit || !c.all && m.Len() < c.limit/2 {
				t.Errorf("got %d bytes, want close to the limit of %d", m.Len(), c.limit)
			}
			if (m.IsEdns0() != nil) != (c.m.IsEdns0() != nil) {
				t.Errorf("got OPT record %v, want one only if the query has one", m.IsEdns0())
			}
		})
	}
}

// Clients use the first address, so the order must vary.
func TestAddressesAreShuffled(t *testing.T) {
	_, addr := start(t, Config{})
	firsts := map[string]bool{}
	must.Eventually(t, deadline, "fifty different first addresses", func() bool {
		m := send(t, "tcp", addr, query("many.default.svc.cluster.local.", dns.TypeA))
		firsts[addresses(m)[0]] = true
		return len(firsts) >= 50
	})
}

func TestUnsupportedQueries(t *testing.T) {
	_, addr := start(t, Config{})
	with := func(change func(*dns.Msg)) *dns.Msg {
		m := query("web.default.svc.cluster.local.", dns.TypeA)
		change(m)
		return m
	}
	for what, c := range map[string]struct {
		m    *dns.Msg
		want int
	}{
		"a transfer":              {with(func(m *dns.Msg) { m.Question[0].Qtype = dns.TypeAXFR }), dns.RcodeRefused},
		"another class":           {with(func(m *dns.Msg) { m.Question[0].Qclass = dns.ClassCHAOS }), dns.RcodeRefused},
		"a notification":          {with(func(m *dns.Msg) { m.Opcode = dns.OpcodeNotify }), dns.RcodeNotImplemented},
		"an update":               {with(func(m *dns.Msg) { m.Opcode = dns.OpcodeUpdate }), dns.RcodeNotImplemented},
		"two questions":           {with(func(m *dns.Msg) { m.Question = append(m.Question, m.Question[0]) }), dns.RcodeFormatError},
		"two OPT records":         {with(func(m *dns.Msg) { m.SetEdns0(512, false); m.Extra = append(m.Extra, m.Extra[0]) }), dns.RcodeFormatError},
		"an unknown EDNS version": {with(func(m *dns.Msg) { m.SetEdns0(512, false); m.IsEdns0().SetVersion(1) }), dns.RcodeBadVers},
	} {
		if m := send(t, "udp", addr, c.m); m.Rcode != c.want || len(m.Answer) != 0 {
			t.Errorf("%s: want response code %d and no records, got\n%v", what, c.want, m)
		}
	}
}

func TestForwardedResponsesAreCached(t *testing.T) {
	up := startResolver(t, exampleZone(t))
	_, addr := start(t, Config{Upstreams: upstreams(up)})
	for range 3 {
		m := send(t, "udp", addr, query("WWW.example.com.", dns.TypeA))
		if m.Authoritative || !slices.Equal(addresses(m), []string{"192.0.2.1"}) || m.Answer[0].Header().Name != "WWW.example.com." {
			t.Errorf("want a non-authoritative answer of 192.0.2.1, spelled as in the query, got\n%v", m)
		}
		if m = send(t, "udp", addr, query("none.example.com.", dns.TypeA)); m.Rcode != dns.RcodeNameError || len(m.Ns) != 1 {
			t.Errorf("want NXDOMAIN with an SOA record, got\n%v", m)
		}
		if m = send(t, "udp", addr, query("www.example.com.", dns.TypeMX)); m.Rcode != dns.RcodeSuccess || len(m.Answer) != 0 || len(m.Ns) != 1 {
			t.Errorf("want an empty response with an SOA record, got\n%v", m)
		}
		send(t, "udp", addr, query("fleeting.example.com.", dns.TypeA))
	}
	// www is forwarded once for each query type. fleeting has TTL 0, so it is never cached.
	for name, want := range map[string]int{"www.example.com.": 2, "none.example.com.": 1, "fleeting.example.com.": 3} {
		if n := up.queried(name); n != want {
			t.Errorf("%s was forwarded %d times, want %d", name, n, want)
		}
	}
}

// A response that arrives after Forget must not be cached either.
func TestForgetClearsTheCache(t *testing.T) {
	queried, respond := make(chan bool), make(chan string)
	up := startResolver(t, func(m, _ *dns.Msg) {
		select {
		case queried <- true:
			m.Answer = []dns.RR{record(t, "www.example.com. 3600 IN A "+<-respond)}
		case <-t.Context().Done(): // an unexpected query
		}
	})
	s, addr := start(t, Config{Upstreams: upstreams(up)})
	answers := make(chan []string, 1)
	begin := func() {
		go func() { answers <- addresses(send(t, "tcp", addr, query("www.example.com.", dns.TypeA))) }()
	}
	expect := func(want string) {
		t.Helper()
		if got := <-answers; !slices.Equal(got, []string{want}) {
			t.Errorf("got %v, want %s", got, want)
		}
	}
	begin()
	<-queried
	s.Forget()
	respond <- "192.0.2.1"
	expect("192.0.2.1")
	for _, addr := range []string{"192.0.2.2", "192.0.2.3"} {
		begin()
		<-queried
		respond <- addr
		expect(addr)
		begin() // served from the cache
		expect(addr)
		s.Forget()
	}
}

func TestExternalNameTargetIsForwarded(t *testing.T) {
	up := startResolver(t, exampleZone(t))
	_, addr := start(t, Config{Upstreams: upstreams(up)})
	m := send(t, "udp", addr, query("site.default.svc.cluster.local.", dns.TypeA))
	if len(m.Answer) != 3 || !slices.Equal(addresses(m), []string{"192.0.2.1"}) {
		t.Errorf("want two CNAMEs and 192.0.2.1, got\n%v", m)
	}
	m = send(t, "udp", addr, query("lost.default.svc.cluster.local.", dns.TypeA))
	if m.Rcode != dns.RcodeNameError || len(m.Answer) != 1 {
		t.Errorf("want NXDOMAIN with the CNAME, got\n%v", m)
	}
}

// The mock truncates UDP responses to 512 bytes, so the server needs a second query, over TCP.
func TestALongAnswerIsFetchedOverTCP(t *testing.T) {
	up := startResolver(t, exampleZone(t))
	_, addr := start(t, Config{Upstreams: upstreams(up)})
	m := send(t, "tcp", addr, query("long.example.com.", dns.TypeA))
	if len(m.Answer) != 100 || up.queried("long.example.com.") != 2 {
		t.Errorf("got %d addresses after %d queries, want 100 after 2", len(m.Answer), up.queried("long.example.com."))
	}
}

// dropQuery makes a mockResolver send no response.
func dropQuery(m, q *dns.Msg) { m.Id = q.Id + 1 }

// After one rejection, later queries omit EDNS from the start. www takes the expected total of queries for that name: a
// lookup that starts with EDNS needs two. So does the long response, first over UDP and then over TCP.
func TestAResolverWithoutEDNS(t *testing.T) {
	for what, refuse := range map[string]func(m, q *dns.Msg){
		"FORMERR without a question": func(m, _ *dns.Msg) { m.Rcode, m.Question = dns.RcodeFormatError, nil },
		"FORMERR":                    func(m, _ *dns.Msg) { m.Rcode = dns.RcodeFormatError },
		"NOTIMP":                     func(m, _ *dns.Msg) { m.Rcode = dns.RcodeNotImplemented },
		"BADVERS":                    func(m, _ *dns.Msg) { m.SetEdns0(udpSize, false).Rcode = dns.RcodeBadVers },
	} {
		t.Run(what, func(t *testing.T) {
			outside := exampleZone(t)
			old := startResolver(t, func(m, q *dns.Msg) {
				if q.IsEdns0() != nil {
					refuse(m, q)
					return
				}
				outside(m, q)
			})
			s, addr := start(t, Config{Upstreams: upstreams(old)})
			www := func(queried int) {
				t.Helper()
				if m := send(t, "udp", addr, query("www.example.com.", dns.TypeA)); len(addresses(m)) != 1 {
					t.Errorf("want one address, got\n%v", m)
				}
				if n := old.queried("www.example.com."); n != queried {
					t.Errorf("the resolver got %d queries, want %d", n, queried)
				}
			}
			www(2)
			if m := send(t, "tcp", addr, query("long.example.com.", dns.TypeA)); len(m.Answer) != 100 || old.queried("long.example.com.") != 2 {
				t.Errorf("got %d addresses after %d queries, want 100 after 2", len(m.Answer), old.queried("long.example.com."))
			}
			s.Forget() // the resolver may have been replaced
			www(4)
		})
	}
}

func TestAllResolversFail(t *testing.T) {
	t.Parallel()
	up := startResolver(t, exampleZone(t))
	_, addr := start(t, Config{Upstreams: upstreams(up)})
	if m := send(t, "udp", addr, query("refused.example.com.", dns.TypeA)); m.Rcode != dns.RcodeRefused {
		t.Errorf("want REFUSED, got\n%v", m)
	}
	log := &logBuffer{}
	_, addr = start(t, Config{Upstreams: upstreams(startResolver(t, dropQuery)), Log: slog.New(slog.NewTextHandler(log, nil))})
	if m := send(t, "udp", addr, query("www.example.com.", dns.TypeA)); m.Rcode != dns.RcodeServerFailure {
		t.Errorf("want SERVFAIL, got\n%v", m)
	}
	must.Eventually(t, deadline, "the failure is logged", func() bool { return log.has("cannot resolve names") })
}

func TestIdenticalQueriesAreForwardedOnce(t *testing.T) {
	begun := time.Now()
	queried, release := make(chan struct{}, 100), make(chan struct{})
	up := startResolver(t, func(m, q *dns.Msg) {
		queried <- struct{}{}
		<-release
		exampleZone(t)(m, q)
	})
	// The clients count as pods, so they trigger no loop probe.
	s, addr := start(t, Config{Upstreams: upstreams(up), Clients: netip.MustParsePrefix("127.0.0.0/8")})
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			if m := send(t, "udp", addr, query("www.example.com.", dns.TypeA)); len(addresses(m)) != 1 {
				t.Errorf("want one address, got\n%v", m)
			}
		})
	}
	<-queried
	must.Eventually(t, deadline, "all twenty wait", func() bool { return s.routes.Load().find(".").waiting.Total() == 20 })
	close(release)
	all.Wait()
	if n, limit := up.total(), 1+int(time.Since(begun)/retransmitInterval); n < 1 || n > limit { // allow for retransmissions
		t.Errorf("the resolver got %d queries, want 1 to %d", n, limit)
	}
}

func TestRunCanBeRepeatedAfterThePortWasInUse(t *testing.T) {
	for _, network := range []string{"udp", "tcp"} {
		t.Run(network, func(t *testing.T) {
			addr := freeAddress(t)
			var held io.Closer
			var err error
			if network == "udp" {
				held, err = net.ListenPacket("udp4", addr.String())
			} else {
				held, err = net.Listen("tcp4", addr.String())
			}
			if err != nil {
				t.Fatal(err)
			}
			s := newTestServer(t, Config{Addr: addr})
			if err := s.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "another program is listening on this port") || !strings.Contains(err.Error(), addr.String()) {
				t.Errorf("got %v, want an error that names the port conflict", err)
			}
			held.Close()
			run(t, s)
			for _, network := range []string{"udp", "tcp"} {
				if m := send(t, network, addr.String(), query("web.default.svc.cluster.local.", dns.TypeA)); len(addresses(m)) != 1 {
					t.Errorf("want one address, got\n%v", m)
				}
			}
		})
	}
}

func TestPanicFailsOnlyOneQuery(t *testing.T) {
	log := &logBuffer{}
	s := newTestServer(t, Config{Log: slog.New(slog.NewTextHandler(log, nil))})
	// Without routes, forwarding a query dereferences a nil pointer.
	s.routes.Store(nil)
	addr := s.config.Addr.String()
	run(t, s)
	if m := send(t, "udp", addr, query("www.example.com.", dns.TypeA)); m.Rcode != dns.RcodeServerFailure {
		t.Errorf("want SERVFAIL, got\n%v", m)
	}
	if !log.has("panic while answering") {
		t.Error("the problem was not logged")
	}
	if m := send(t, "udp", addr, query("web.default.svc.cluster.local.", dns.TypeA)); len(addresses(m)) != 1 {
		t.Errorf("want one address, got\n%v", m)
	}
}

func TestQueriesWaitForTheFirstZone(t *testing.T) {
	addr := freeAddress(t)
	s := New(Config{Addr: addr, Upstreams: func() []string { return nil }, Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.Run(ctx)
	}()
	must.Eventually(t, deadline, "the server listens", func() bool { // the TCP socket is opened last
		c, err := net.Dial("tcp4", addr.String())
		if err == nil {
			c.Close()
		}
		return err == nil
	})
	c, err := dns.DialTimeout("udp4", addr.String(), deadline)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := errors.Join(c.WriteMsg(query("web.default.svc.cluster.local.", dns.TypeA)), c.SetReadDeadline(time.Now().Add(deadline))); err != nil {
		t.Fatal(err)
	}
	s.Publish(testZone())
	if m, err := c.ReadMsg(); err != nil || len(addresses(m)) != 1 {
		t.Errorf("got %v, %v; want one address", m, err)
	}
	cancel()
	<-done
	if p, err := net.ListenPacket("udp4", addr.String()); err != nil {
		t.Errorf("the port is still in use after Run returned: %v", err)
	} else {
		p.Close()
	}
}

// Only one in sampleEvery (16) queries is timed, but all 17 must be counted. The series for NOERROR, SERVFAIL and type
// A always exist, and the others only once they are above zero.
func TestQueriesAreCounted(t *testing.T) {
	s := newTestServer(t, Config{})
	for range sampleEvery + 1 {
		s.ServeDNS(discardWriter{}, query("web.default.svc.cluster.local.", dns.TypeA))
	}
	s.ServeDNS(discardWriter{}, query("none.default.svc.cluster.local.", dns.TypeSRV))
	want := `# HELP coredns_dns_responses_total DNS responses, by response code. The zone is cluster for cluster names, and . for names forwarded to upstream resolvers.
# TYPE coredns_dns_responses_total counter
coredns_dns_responses_total{rcode="NOERROR",zone="."} 0
coredns_dns_responses_total{rcode="NOERROR",zone="cluster"} 17
coredns_dns_responses_total{rcode="NXDOMAIN",zone="cluster"} 1
coredns_dns_responses_total{rcode="SERVFAIL",zone="."} 0
coredns_dns_responses_total{rcode="SERVFAIL",zone="cluster"} 0
`
	if err := testutil.CollectAndCompare(s, strings.NewReader(want), "coredns_dns_responses_total"); err != nil {
		t.Error(err)
	}
	if n := testutil.CollectAndCount(s, "coredns_dns_requests_total"); n != 3 { // A of both protocols, SRV
		t.Errorf("got %d series of queries, want 3", n)
	}
}
