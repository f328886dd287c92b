package server_test

import (
	"net/netip"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// Backends authorize by these headers, so the proxy strips them from other clients. It always strips the spelling with
// underscores, which some backends treat alike. "!stated" means that the backend must not get that text. echoBackend
// (fixture_test.go) responds with the headers that it has received. The test connects from 127.0.0.1, and p.apply sends
// the changed settings to the proxy.
func TestOnlyATrustedProxyStatesTheOriginalRequest(t *testing.T) {
	headers := []string{"X-Forwarded-Uri: /stated", "X-Forwarded-Method: stated", "X-Forwarded-Tls-Client-Cert: stated", "X-Forwarded-Tls-Client-Cert-Info: stated"}
	p := startProxy(t)
	p.route(table.Rule{}, echoBackend(t))
	expectText(t, p.get("http://shop/", headers...), "200 OK", "!stated")

	p.settings.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	p.apply(table.Update{})
	expectText(t, p.get("http://shop/", headers...), headers...)
	expectText(t, p.get("http://shop/", "X_Forwarded_Uri: /stated"), "200 OK", "!stated")
}
