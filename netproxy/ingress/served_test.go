package ingress_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/ingress/server"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// ann is an htpasswd line for the user ann with the password "password".
const ann = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="

// TestMain turns DNS off, so that no URL in a test leads beyond loopback.
func TestMain(m *testing.M) {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) { return nil, errors.ErrUnsupported }}
	m.Run()
}

// served runs the real proxy on loopback, with the routing table that a world (fixture_test.go) computes from API
// objects. The proxy trusts the test's X-Forwarded-For. The Service a/web has a backend that describes each request.
type served struct {
	*world
	proxy     *server.Server
	sockets   map[uint16]*net.TCPListener // until the proxy takes them
	pods      map[string]netip.AddrPort   // the real address of each endpoint
	transport *http.Transport
}

func serve(t *testing.T, objects ...api.Object) *served {
	s := &served{world: newWorld(t, service("a/web"), slice("a/web-1", "10.0.0.1")), sockets: map[uint16]*net.TCPListener{}, pods: map[string]netip.AddrPort{}}
	s.put(objects...)
	s.run("10.0.0.1", describe)
	s.proxy = server.New(server.Config{Log: slog.New(slog.NewTextHandler(t.Output(), nil)), AccessLog: io.Discard, Limits: server.Limits{Stall: time.Minute}})
	addresses := map[string]string{}
	for _, port := range []uint16{80, 443} {
		socket, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		s.sockets[port], addresses[fmt.Sprint(port)] = socket, socket.Addr().String()
	}
	s.transport = &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableCompression: true, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(address)
			return new(net.Dialer).DialContext(ctx, network, addresses[port])
		},
	}
	t.Cleanup(func() {
		s.proxy.Retire()
		s.proxy.Wait()
	})
	return s
}

// run starts the pod with an address.
func (s *served) run(address string, handler http.HandlerFunc) *httptest.Server {
	pod := httptest.NewServer(handler)
	s.t.Cleanup(pod.Close)
	s.pods[address] = netip.MustParseAddrPort(pod.Listener.Addr().String())
	return pod
}

// describe responds with the request's line and headers, each prefixed with "got".
func describe(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Server", "backend")
	fmt.Fprintf(w, "got %s %s%s\n", r.Method, r.Host, r.RequestURI)
	for name, values := range r.Header {
		fmt.Fprintf(w, "got %s: %s\n", name, strings.Join(values, ", "))
	}
}

// sync sends the pending changes to the proxy, with the pods' IPs replaced by their loopback addresses.
func (s *served) sync() {
	u := s.flush()
	u.Listeners, u.Settings.TrustedProxies = s.plan.Listeners(), []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	for name, b := range u.Backends {
		if b == nil {
			continue
		}
		u.Backends[name] = &table.Backend{}
		for _, e := range b.Endpoints {
			e.Address = s.pods[e.Address.Addr().String()]
			u.Backends[name].Endpoints = append(u.Backends[name].Endpoints, e)
		}
	}
	if err := s.proxy.Apply(u, s.sockets); err != nil {
		s.t.Fatal(err)
	}
}

// send takes "METHOD URL" and headers, separated by " | ", and returns the response as text.
func (s *served) send(request string) string {
	s.t.Helper()
	s.sync()
	lines := strings.Split(request, " | ")
	method, url, _ := strings.Cut(lines[0], " ")
	r := httptest.NewRequestWithContext(s.t.Context(), method, url, nil)
	if method == http.MethodPost {
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader("body")), 4
	}
	if password, ok := r.URL.User.Password(); ok {
		r.SetBasicAuth(r.URL.User.Username(), password)
	}
	for _, header := range lines[1:] {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Add(name, value)
	}
	response, err := s.transport.RoundTrip(r)
	if err != nil {
		s.t.Fatalf("%s: %v", request, err)
	}
	defer response.Body.Close()
	var text strings.Builder
	if fmt.Fprintln(&text, response.StatusCode); response.TLS != nil {
		fmt.Fprintln(&text, "certificate", response.TLS.PeerCertificates[0].DNSNames[0])
	}
	_ = response.Header.Write(&text)
	_, _ = io.Copy(&text, response.Body) // a truncated body lacks the expected lines
	return strings.ReplaceAll(text.String(), "\r", "")
}

// expect checks exchanges of the form "REQUEST => LINE | !TEXT": the response has each LINE, and no TEXT.
func (s *served) expect(exchanges ...string) {
	s.t.Helper()
	for _, exchange := range exchanges {
		request, wanted, _ := strings.Cut(exchange, " => ")
		got := s.send(request)
		for want := range strings.SplitSeq(wanted, " | ") {
			if text, absent := strings.CutPrefix(want, "!"); absent && strings.Contains(got, text) || !absent && !strings.Contains("\n"+got, "\n"+text+"\n") {
				s.t.Errorf("%s: want %q, got:\n%s", request, want, got)
			}
		}
	}
}

func (s *served) expectProblems(name, want string) {
	s.t.Helper()
	if got := s.reasons(s.index.Ingress(api.KeyOf(site(name)))); got != want {
		s.t.Errorf("%s has the problems %q, want %q", name, got, want)
	}
}
