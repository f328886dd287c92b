package server_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/server"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// waitTimeout is the timeout for expected events. It is generous, because the host may be busy.
const waitTimeout = time.Minute

// proxy is a server on loopback whose listeners stand for the ports 80 and 443.
type proxy struct {
	*server.Server
	t         testing.TB
	settings  table.Settings
	addresses map[string]string // by port
	client    *http.Client
	log       lockedBuffer
}

type lockedBuffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *lockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

var listeners = []table.Listener{{Port: 80, Scopes: []string{""}}, {Port: 443, TLS: true, Scopes: []string{""}}}

func startProxy(t testing.TB) *proxy {
	return startProxyWith(t, server.Limits{Header: waitTimeout, Idle: waitTimeout, Stall: waitTimeout})
}

func startProxyWith(t testing.TB, limits server.Limits) *proxy {
	p := &proxy{t: t, addresses: map[string]string{}}
	p.Server = server.New(server.Config{Log: slog.New(slog.NewTextHandler(t.Output(), nil)), AccessLog: &p.log, Limits: limits})
	sockets := map[uint16]*net.TCPListener{}
	for _, l := range listeners {
		socket, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		sockets[l.Port], p.addresses[fmt.Sprint(l.Port)] = socket, socket.Addr().String()
	}
	if err := p.Apply(&table.Update{Listeners: listeners}, sockets); err != nil {
		t.Fatal(err)
	}
	p.client = &http.Client{
		Transport: &http.Transport{
			DialContext: p.dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true, MaxIdleConnsPerHost: 64, DisableCompression: true,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	t.Cleanup(func() {
		p.client.CloseIdleConnections()
		p.apply(table.Update{Reset: true})
		p.Retire()
		p.Wait()
	})
	return p
}

func (p *proxy) dial(ctx context.Context, network, address string) (net.Conn, error) {
	_, port, _ := net.SplitHostPort(address)
	return new(net.Dialer).DialContext(ctx, network, p.addresses[port])
}

func (p *proxy) apply(u table.Update) {
	p.t.Helper()
	if u.Settings = p.settings; len(p.Sockets()) > 0 {
		u.Listeners = listeners
	}
	if err := p.Apply(&u, nil); err != nil {
		p.t.Error(err)
	}
}

// route sends every request to the endpoints by a rule.
func (p *proxy) route(rule table.Rule, endpoints ...table.Endpoint) {
	if rule.Backends == nil {
		rule.Backends = []table.BackendRef{{Name: "web", Weight: 1}}
	}
	p.apply(table.Update{Hosts: []table.Host{{Rules: []table.Rule{rule}}}, Backends: map[string]*table.Backend{"web": {Endpoints: endpoints}}})
}

// filter sends every request to an endpoint through filters.
func (p *proxy) filter(to table.Endpoint, filters ...table.Filter) {
	p.apply(table.Update{Chains: map[string]*table.Chain{"filters": {Filters: filters}}})
	p.route(table.Rule{Chain: "filters"}, to)
}

// do returns the response as text, with its status line and headers, or the error.
func (p *proxy) do(method, url string, body io.Reader, headers ...string) string {
	request, err := http.NewRequestWithContext(p.t.Context(), method, url, body)
	if err != nil {
		return err.Error()
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		request.Header.Add(name, value)
	}
	response, err := p.client.Do(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	var text strings.Builder
	fmt.Fprintln(&text, response.Proto, response.Status)
	_ = response.Header.Write(&text)
	if _, err := io.Copy(&text, response.Body); err != nil {
		return "truncated: " + err.Error()
	}
	_ = response.Trailer.Write(&text)
	return strings.ReplaceAll(text.String(), "\r", "")
}

func (p *proxy) get(url string, headers ...string) string {
	return p.do(http.MethodGet, url, nil, headers...)
}

// connect opens a connection to port 80 and sends text.
func (p *proxy) connect(text string) (net.Conn, *bufio.Reader) {
	p.t.Helper()
	conn, err := net.Dial("tcp", p.addresses["80"])
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(waitTimeout))
	_, _ = io.WriteString(conn, text) // the proxy may have closed the connection
	return conn, bufio.NewReader(conn)
}

// raw sends text and returns what arrives until the proxy closes the connection.
func (p *proxy) raw(text string) string {
	p.t.Helper()
	conn, reader := p.connect(text)
	defer conn.Close()
	response, err := io.ReadAll(reader)
	if timeout, ok := err.(net.Error); ok && timeout.Timeout() {
		p.t.Fatalf("the connection stays open after %.40q", text)
	}
	return strings.ReplaceAll(string(response), "\r", "")
}

// expectText checks that got contains each word, or lacks it if the word starts with "!".
func expectText(t testing.TB, got string, words ...string) {
	t.Helper()
	for _, word := range words {
		if word, lacks := strings.CutPrefix(word, "!"); strings.Contains(got, word) == lacks {
			t.Errorf("%q: want present %t in:\n%.2000s", word, !lacks, got)
		}
	}
}

// backend starts a server for HTTP/1.1 and h2c.
func backend(t testing.TB, handler http.HandlerFunc) (*httptest.Server, table.Endpoint) {
	s := httptest.NewUnstartedServer(handler)
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return s, endpointOf(s)
}

func endpointOf(s *httptest.Server) table.Endpoint {
	return table.Endpoint{Address: netip.MustParseAddrPort(s.Listener.Addr().String())}
}

// echoBackend starts a backend that describes each request.
func echoBackend(t testing.TB) table.Endpoint {
	_, e := backend(t, describe)
	return e
}

func describe(w http.ResponseWriter, r *http.Request) {
	n, _ := io.Copy(io.Discard, r.Body)
	fmt.Fprintf(w, "got %s %s%s by %s with %d bytes\nfrom %s\n", r.Method, r.Host, r.RequestURI, r.Proto, n, r.RemoteAddr)
	_ = r.Header.Write(w)
}
