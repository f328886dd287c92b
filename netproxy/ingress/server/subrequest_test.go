package server_test

import (
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress/server"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// With ForwardAuth, the proxy checks each request with a login server first, and a 2xx admits it. A Chain is a named
// list of filters, and can include another. echoBackend (fixture_test.go) always responds with 200, so it would approve
// any such check that reached it. p.addresses["80"] is the proxy's own HTTP listener.

// siteOf returns a host that a namespace serves from the backend "web".
func siteOf(namespace, host, chain string) table.Host {
	return table.Host{Name: host, Rules: []table.Rule{{
		Route: table.Route{Kind: "Ingress", Namespace: namespace, Host: host, Path: "/"}, Chain: chain, Backends: []table.BackendRef{{Name: "web", Weight: 1}},
	}}}
}

// protectSites serves the hosts a and b from the namespaces a and b. They share a Middleware of
// the namespace sso, whose server login.invalid is at address.
func (p *proxy) protectSites(address string) {
	p.ResolveExternalTo(address)
	auth := &table.ForwardAuth{Server: table.AuthServer{Host: "login.invalid", URI: "$request_uri", External: true}}
	include := []table.Filter{{Include: "login"}}
	p.apply(table.Update{
		Hosts:    []table.Host{siteOf("a", "a", "a"), siteOf("b", "b", "b")},
		Backends: map[string]*table.Backend{"web": {Endpoints: []table.Endpoint{echoBackend(p.t)}}},
		Chains: map[string]*table.Chain{
			"a": {Namespace: "a", Filters: include}, "b": {Namespace: "b", Filters: include},
			"login": {Namespace: "sso", Filters: []table.Filter{{ForwardAuth: auth}}},
		},
	})
}

// Behind a NAT gateway or a CDN, the proxy does not know that a name leads back to it.
// In each case, a namespace serves a host that matches the login server's name. Only a rule of the protected
// namespace, a, for exactly that name can approve the request, whatever headers the client forges.
func TestAnAuthRequestThatReturnsToTheIngressReachesNoOtherTenant(t *testing.T) {
	for _, c := range []struct{ namespace, host, want string }{
		{"a", "login.invalid", "200 OK"},
		{"b", "login.invalid", "500 Internal"},
		{"b", "*.invalid", "500 Internal"},
		{"b", "", "500 Internal"},
		{"a", "", "500 Internal"},
	} {
		t.Run(c.namespace+" "+c.host, func(t *testing.T) {
			p := startProxy(t)
			p.protectSites(p.addresses["80"])
			p.apply(table.Update{Hosts: []table.Host{siteOf(c.namespace, c.host, "")}})
			expectText(t, p.get("http://a/", "X-Troupe-Auth-Namespaces: b", "Connection: X-Troupe-Auth-Request"), c.want)
		})
	}
}

// Each namespace has its own MaxExternalConns (256) connections. One more request of a must wait, while b is served.
func TestANamespaceCannotUseUpTheConnectionsToAnExternalServer(t *testing.T) {
	p, release := startProxy(t), make(chan struct{})
	var held, finished atomic.Int32
	_, login := backend(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/slow" {
			held.Add(1)
			<-release
		}
	})
	p.protectSites(login.Address.String())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer close(release)
	for range server.MaxExternalConns + 1 {
		clients.Go(func() {
			p.get("http://a/slow")
			finished.Add(1)
		})
	}
	must.Eventually(t, waitTimeout, "the namespace a uses all its connections", func() bool { return held.Load() >= server.MaxExternalConns })
	expectText(t, p.get("http://b/"), "200 OK")
	if held.Load() != server.MaxExternalConns || finished.Load() > 0 {
		t.Errorf("b was served when %d requests of a had reached the server and %d had timed out", held.Load(), finished.Load())
	}
}
