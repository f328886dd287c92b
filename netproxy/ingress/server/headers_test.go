package server_test

import (
	"net/netip"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

func TestOnlyATrustedProxyStatesTheOriginalRequest(t *testing.T) {
	headers := []string{"X-Forwarded-Uri: /stated", "X-Forwarded-Method: stated", "X-Forwarded-Tls-Client-Cert: stated", "X-Forwarded-Tls-Client-Cert-Info: stated"}
	p := start(t)
	p.route(table.Rule{}, echo(t))
	expect(t, p.get("http://shop/", headers...), "200 OK", "!stated")

	p.settings.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	p.apply(table.Update{})
	expect(t, p.get("http://shop/", headers...), headers...)
	expect(t, p.get("http://shop/", "X_Forwarded_Uri: /stated"), "200 OK", "!stated")
}
