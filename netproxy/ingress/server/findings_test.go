package server_test

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// p.route (fixture_test.go) sends requests to an endpoint by one rule, and p.filter does so through filters.
// echoBackend always responds with 200. The tests repeat their requests, because most problems need three failures.

const appURL = "http://shop.test/app"

// responder starts a backend that always responds with a status and a Location.
func responder(t *testing.T, status int, location string) table.Endpoint {
	_, e := backend(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", location)
		w.WriteHeader(status)
	})
	return e
}

// awaitFinding waits for one finding of a kind, or for none if that is Success.
func (p *proxy) awaitFinding(want outcome.Kind) {
	p.t.Helper()
	var got []outcome.Finding
	defer func() { p.t.Logf("findings: %+v", got) }()
	must.Eventually(p.t, waitTimeout, "the proxy has the expected finding", func() bool {
		got = p.Findings(p.t.Context())
		return len(got) == 0 && want == outcome.Success || len(got) == 1 && got[0].Kind == want
	})
}

// A finding is the proxy's report of a rule that does not work. It must name the kind of failure, survive an unchanged
// update, and end when the endpoint is replaced. Cases without want are healthy.
func TestFindingsNameTheFailure(t *testing.T) {
	secure := httptest.NewTLSServer(http.HandlerFunc(describe))
	defer secure.Close()
	http1 := httptest.NewServer(http.HandlerFunc(describe))
	defer http1.Close()
	socket, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	rpc := grpc.NewServer()
	defer rpc.Stop()
	go func() { _ = rpc.Serve(socket) }()
	_, aborts := backend(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	_, hangs := backend(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	withProtocol := func(p table.Protocol) table.Rule {
		return table.Rule{Backends: []table.BackendRef{{Name: "web", Weight: 1, Protocol: p}}}
	}
	for name, c := range map[string]struct {
		rule table.Rule
		to   table.Endpoint
		want outcome.Kind
	}{
		"500":            {to: responder(t, 500, ""), want: outcome.ServerError},
		"404":            {to: responder(t, 404, ""), want: outcome.Rejected},
		"401":            {to: responder(t, 401, ""), want: outcome.Declined},
		"to localhost":   {to: responder(t, 302, "http://localhost:3000/"), want: outcome.InternalRedirect},
		"to a Service":   {to: responder(t, 302, "http://web.team.svc/"), want: outcome.InternalRedirect},
		"to a site":      {to: responder(t, 302, "https://login.test/")},
		"redirect":       {to: responder(t, 302, "/app/")},
		"to HTTPS":       {to: responder(t, 302, "https://shop.test/app")},
		"loop":           {to: responder(t, 302, appURL), want: outcome.RedirectLoop},
		"outside":        {table.Rule{Match: table.Match{Path: "/app"}}, responder(t, 302, "/login"), outcome.UnroutedRedirect},
		"reset":          {to: aborts, want: outcome.Reset},
		"timeout":        {table.Rule{Timeouts: table.Timeouts{Response: time.Millisecond}}, hangs, outcome.Timeout},
		"HTTP to TLS":    {to: endpointOf(secure), want: outcome.WantsTLS},
		"TLS to HTTP":    {withProtocol(table.HTTP1TLS), endpointOf(http1), outcome.WantsPlainText},
		"HTTP to gRPC":   {to: table.Endpoint{Address: netip.MustParseAddrPort(socket.Addr().String())}, want: outcome.WantsHTTP2},
		"HTTP/2 to HTTP": {withProtocol(table.H2C), endpointOf(http1), outcome.WantsHTTP1},
	} {
		t.Run(name, func(t *testing.T) {
			p := startProxy(t)
			p.route(c.rule, c.to)
			for range 3 {
				p.get(appURL)
			}
			p.route(c.rule, c.to) // an update that changes nothing
			p.awaitFinding(c.want)
			p.route(c.rule, echoBackend(t))
			p.awaitFinding(outcome.Success)
		})
	}
}

// The rate limit admits the first of the four requests. The client is 127.0.0.1, and the authentication server's 404 is
// neither an approval nor a refusal.
func TestFindingsOfFiltersEndWhenTheFiltersChange(t *testing.T) {
	for want, filter := range map[outcome.Kind]table.Filter{
		outcome.TooLarge:    {MaxBodyBytes: 1},
		outcome.RateLimited: {RateLimit: &table.RateLimit{Interval: time.Hour, Burst: 1, Status: 503}},
		outcome.Denied:      {Sources: &table.SourceRanges{Deny: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}},
		outcome.AuthFailed:  {ForwardAuth: &table.ForwardAuth{Server: table.AuthServer{Backend: "auth", URI: "/"}}},
	} {
		p, app := startProxy(t), echoBackend(t)
		p.apply(table.Update{Backends: map[string]*table.Backend{"auth": {Endpoints: []table.Endpoint{responder(t, 404, "")}}}})
		p.filter(app, filter)
		for range 4 {
			p.do(http.MethodPost, appURL, strings.NewReader("body"))
		}
		p.awaitFinding(want)
		p.filter(app)
		p.awaitFinding(outcome.Success)
	}
}

// The proxy probes endpoints by connecting to them. External marks an address that is not a pod's, and MinConnect the
// cluster IP of a Service that is scaled to zero.
func TestAnEndpointIsReportedWhileItRefusesConnections(t *testing.T) {
	p := startProxy(t)
	app, e := backend(t, describe)
	app.Close()
	p.route(table.Rule{}, table.Endpoint{Address: e.Address, External: true})
	p.awaitFinding(outcome.Refused) // without a request

	p.route(table.Rule{}, table.Endpoint{Address: e.Address, MinConnect: time.Second})
	p.get(appURL)
	p.awaitFinding(outcome.Success) // a probe would wake a sleeping workload

	p.route(table.Rule{}, e)
	p.get(appURL)
	p.awaitFinding(outcome.Refused)
	socket, err := net.Listen("tcp", e.Address.String())
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	p.awaitFinding(outcome.Success)
}
