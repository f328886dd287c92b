package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// Clients that trust no CA abort the handshake. The proxy reports that in its findings, the list of rules that do not
// work, until the certificate changes or a client accepts it. Each round has three rejections, to make the failure a
// repeated one. p.get (fixture_test.go) accepts any certificate.
func TestClientsThatRejectACertificate(t *testing.T) {
	p := startProxy(t)
	renew := func() {
		chain, key, err := cert.GenerateSelfSignedCertKey("shop.test", nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		p.apply(table.Update{Certificates: map[string]*table.Certificate{"shop": {Chain: chain, Key: key}}})
	}
	renew()
	p.apply(table.Update{Hosts: []table.Host{{Name: "shop.test", Certificates: []string{"shop"}, Rules: []table.Rule{{Status: 204}}}}})
	for name, end := range map[string]func(){"a new certificate": renew, "a success": func() { p.get("https://shop.test/") }} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13, tls.VersionTLS13} {
			if _, err := tls.Dial("tcp", p.addresses["443"], &tls.Config{ServerName: "shop.test", RootCAs: x509.NewCertPool(), MaxVersion: version}); err == nil {
				t.Fatal("the client accepted the certificate")
			}
		}
		must.Eventually(t, waitTimeout, "the rejections are reported", func() bool {
			got := p.Findings(t.Context())
			return len(got) == 1 && got[0].Kind == outcome.CertificateRejected && got[0].Severity == outcome.Info
		})
		end()
		if got := p.Findings(t.Context()); len(got) > 0 {
			t.Errorf("after %s: %+v; want no findings", name, got)
		}
	}
}
