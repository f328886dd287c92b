package controltest_test

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/certificate"
)

// Let's Encrypt refuses an order with a host beside a wildcard that covers it, and limits repeated orders. Here, all
// Ingresses name one Secret. The fixture, with its fake ACME CA, is in certificates_fixture_test.go.
func TestAnOrderOmitsTheHostsThatItsWildcardCovers(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME(certificate.KeyDNSProvider, "cloudflare", certificate.KeyDNSToken, "token", certificate.KeyDNSZones, "home.test,lan")
		w.Put(newIngress("default", "all", "shared", "*.home.test", "app.home.test", "a.b.home.test", "home.test", "*.lan", "app.lan"))
		w.Advance(time.Minute)
		w.Put(newIngress("default", "later", "shared", "later.home.test"))
		w.Advance(time.Minute)
		// A wildcard covers exactly one label, and clients ignore one directly below a top-level domain.
		w.wantCertificate(secretKey("default", "shared"), fromACME, "*.home.test", "*.lan", "a.b.home.test", "app.lan", "home.test")
		w.wantOrders(1)
	})
}
