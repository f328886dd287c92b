package server_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress/server"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// All namespaces share the proxy. In each test, namespace a exhausts its share of a resource, and b must still be
// served. CountedLoad (export_test.go) is the sum of the bytes and HTTP/2 requests that count against all namespaces.
// siteOf takes a namespace, a host and the name of a filter chain.

// serveTwoTenants serves the hosts a and b from the namespaces a and b, with the same backend and filters.
func (p *proxy) serveTwoTenants(web table.Endpoint, filters ...table.Filter) {
	p.apply(table.Update{
		Hosts:    []table.Host{siteOf("a", "a", "a"), siteOf("b", "b", "b")},
		Backends: map[string]*table.Backend{"web": {Endpoints: []table.Endpoint{web}}},
		Chains:   map[string]*table.Chain{"a": {Namespace: "a", Filters: filters}, "b": {Namespace: "b", Filters: filters}},
	})
}

// served is a part of the normal response, and refused a part of the response once the namespace's memory is used up.
// Each request's first 32 KiB are free, so fewer than 80 fit, and /small always does. A header field counts 128 bytes
// besides its text, so 2,000 short fields cost about as much as large.
func TestStalledResponsesCountAgainstTheirNamespace(t *testing.T) {
	const requests, fitting = 100, 80 // each holds about 250 KB, of 16 MiB
	const ok, bodyFollows = "HTTP/1.1 200 OK\r\nConnection: close\r\n", "Content-Length: 1\r\n\r\n"
	large, fields := strings.Repeat("x", 250_000), map[string]string{}
	for i := range 2000 {
		fields[fmt.Sprint("F", i)] = "x"
	}
	auth := table.Filter{ForwardAuth: &table.ForwardAuth{Server: table.AuthServer{Backend: "web", Host: "web", URI: "$request_uri"}, Relay: true}}
	for name, c := range map[string]struct {
		first, rest     string // the backend stalls between them
		filters         []table.Filter
		served, refused string
	}{
		"an incomplete header": {ok + "Large: " + large, "\r\n\r\n", nil, "200 OK", "502 Bad"},
		"many short fields":    {ok + strings.Repeat("A: b\r\n", 2000), "\r\n", nil, "200 OK", "502 Bad"},
		"a complete header":    {ok + "Large: " + large + "\r\n" + bodyFollows, "x", nil, "200 OK", "502 Bad"},
		"a refusal":            {"HTTP/1.1 401 No\r\nConnection: close\r\n\r\n" + large, "end", []table.Filter{auth}, large + "end", "500 Internal"},
		"a filter's fields":    {ok + bodyFollows, "x", []table.Filter{{Headers: &table.Headers{Response: &table.HeaderModifier{Set: fields}}}}, "200 OK", "503 Service"},
	} {
		t.Run(name, func(t *testing.T) {
			p, resumed := startProxy(t), make(chan struct{})
			_, web := backend(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/small" {
					return
				}
				conn, _, _ := http.NewResponseController(w).Hijack()
				defer conn.Close()
				_, _ = io.WriteString(conn, c.first) // the proxy may have refused it
				if r.URL.Path == "/stall" {
					<-resumed
				}
				_, _ = io.WriteString(conn, c.rest)
			})
			p.serveTwoTenants(web, c.filters...)
			var clients sync.WaitGroup
			var refused atomic.Int32
			finish := sync.OnceFunc(func() {
				close(resumed)
				clients.Wait()
			})
			defer finish()
			for range requests {
				clients.Go(func() {
					if strings.Contains(p.get("http://a/stall"), c.refused) {
						refused.Add(1)
					}
				})
			}
			must.Eventually(t, waitTimeout, "the requests beyond the limit are refused", func() bool { return refused.Load() >= requests-fitting })
			expectText(t, p.get("http://b/"), c.served)
			p.serveTwoTenants(web)
			expectText(t, p.get("http://a/small"), "200 OK")
			finish()
			must.Eventually(t, waitTimeout, "everything is released", func() bool { return p.CountedLoad() == 0 })
		})
	}
}

// HTTP/2 requests share a connection, so they have their own limit: twice MaxConnections for one namespace.
func TestHTTP2RequestsCountAgainstTheirNamespace(t *testing.T) {
	p, resumed := startProxy(t), make(chan struct{})
	p.settings.MaxConnections = 4
	// Requests count against a namespace only after a shared allowance is used up.
	p.UseUpFreeStreams()
	_, web := backend(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/stall" {
			<-resumed
		}
	})
	p.serveTwoTenants(web)
	expectText(t, p.get("https://a/"), "HTTP/2.0 200") // opens the connection that the others share
	must.Eventually(t, waitTimeout, "the request is released", func() bool { return p.CountedLoad() == 0 })
	var clients sync.WaitGroup
	defer clients.Wait()
	defer close(resumed)
	for range 8 {
		clients.Go(func() { expectText(t, p.get("https://a/stall"), "200 OK") })
	}
	must.Eventually(t, waitTimeout, "the namespace is at its limit", func() bool { return p.CountedLoad() == 8 })
	expectText(t, p.get("https://a/"), "503 Service")
	expectText(t, p.get("https://b/"), "200 OK")
}

// A match costs about the expression's size, over 400 here, times the path's length. Above FreeMatchBudget, it waits
// for its namespace's turn, which OccupyMatcher holds. The backend echoes the stripped path.
func TestANamespaceRunsOneCostlyExpressionAtATime(t *testing.T) {
	p := startProxy(t)
	p.serveTwoTenants(echoBackend(t), table.Filter{StripPrefix: &table.StripPrefix{Patterns: []string{"/x*y{0,400}"}}})
	costly := strings.Repeat("x", server.FreeMatchBudget/400) + "/rest"
	release := p.OccupyMatcher("a")
	waiting := make(chan string, 1)
	go func() { waiting <- p.get("http://a/" + costly) }()
	for range 10 {
		expectText(t, p.get("http://a/x/rest"), "got GET a/rest")
		expectText(t, p.get("http://b/"+costly), "got GET b/rest")
	}
	if len(waiting) > 0 {
		t.Error("a second costly expression of the namespace did not wait")
	}
	release()
	expectText(t, <-waiting, "got GET a/rest")
}

// Beyond MaxConnections, a further tenth is reserved for other namespaces. Refused requests must not use that up.
func TestOneNamespaceLeavesConnectionsForOthers(t *testing.T) {
	const limit, upgrade = 100, "Connection: Upgrade\r\nUpgrade: websocket\r\n"
	for name, c := range map[string]struct{ headers, response string }{
		"stalled":  {},
		"upgraded": {upgrade, "HTTP/1.1 101 Switching Protocols\r\n" + upgrade + "\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			p := startProxy(t)
			p.settings.MaxConnections = limit
			var held atomic.Int32
			_, web := backend(t, func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/hold" {
					conn, _, _ := http.NewResponseController(w).Hijack()
					defer conn.Close()
					_, _ = io.WriteString(conn, c.response)
					held.Add(1)
					<-t.Context().Done()
				}
			})
			p.serveTwoTenants(web)
			for range limit {
				p.connect("GET /hold HTTP/1.1\r\nHost: a\r\n" + c.headers + "\r\n")
			}
			must.Eventually(t, waitTimeout, "one namespace has used the whole limit", func() bool { return held.Load() == limit })
			for range 10 * limit {
				expectText(t, p.raw("GET / HTTP/1.1\r\nHost: a\r\n\r\n"), "503 Service")
			}
			expectText(t, p.get("https://a/"), "HTTP/2.0 503")
			expectText(t, p.get("http://b/"), "200 OK")
			expectText(t, p.get("https://b/"), "200 OK")
		})
	}
}
