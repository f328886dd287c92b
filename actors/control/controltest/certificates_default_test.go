package controltest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/api/ingressapi"
)

// A host that the ingress's default wildcard certificate covers needs no ACME order, until that certificate is
// deleted. The fixture, with its fake ACME CA, is in certificates_fixture_test.go.
func TestTheDefaultCertificateSavesAnOrder(t *testing.T) {
	chain, key, err := cert.GenerateSelfSignedCertKey("*.home.test", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		w.Put(&corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceSystem, Name: ingressapi.DefaultCertificate.Name},
			Data:       map[string][]byte{corev1.TLSCertKey: chain, corev1.TLSPrivateKeyKey: key},
		})
		// Each host would get its own Secret, tlsKey(host). Only other.test is outside the wildcard.
		w.createIngress("shop", "shop.home.test", "other.test")
		w.Advance(20 * time.Second)
		w.wantCertificate(tlsKey("other.test"), fromACME, "other.test")
		w.wantOrders(1)

		w.remove(ingressapi.DefaultCertificate)
		w.Advance(20 * time.Second)
		w.wantCertificate(tlsKey("shop.home.test"), fromACME, "shop.home.test")
	})
}
