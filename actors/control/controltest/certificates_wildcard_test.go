package controltest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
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

// The controller keeps a record of each certificate in kube-system. The test rewrites it as an earlier release
// stored it, with the covered host.
func TestACertificateWithCoveredHostsStaysReadyAfterAnUpgrade(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		hosts := []string{"*.home.test", "app.home.test"}
		w.configureACME(certificate.KeyDNSProvider, "cloudflare", certificate.KeyDNSToken, "token", certificate.KeyDNSZones, "home.test")
		w.Put(newIngress("default", "all", "shared", hosts...))
		w.Advance(time.Minute)
		recordKey := secretKey("kube-system", certificate.RecordName("default", "shared"))
		controltest.Update(w.World, recordKey, func(s *corev1.Secret) {
			record := certificate.RecordOf(s)
			record.Hosts, record.Issued.Hosts = hosts, hosts
			s.Data = record.Store(s).Data
		})
		w.changeLeader()
		w.Advance(time.Minute)
		w.wantOrders(1)
		if state := certificate.RecordOf(w.Get(recordKey).(*corev1.Secret)).State(); state != certificate.StateReady {
			t.Errorf("the certificate is %s, want Ready", state)
		}
	})
}
