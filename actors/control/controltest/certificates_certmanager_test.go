package controltest_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/command"
)

// Troupe issues the certificates of Ingresses itself, here from the fake CAs in certificates_fixture_test.go. w.pair
// reads a Secret's key pair, and w.wantWhy checks the output of "troupe why".
//
// Certificates come from the cluster's local CA (fromCA) until w.configureACME selects the ACME CA (fromACME). Its
// arguments are further settings, as keys and values. An ACME certificate lasts certificateLifetime, and is renewed
// after about two thirds of that.

const certManagerResource = "certificates.cert-manager.io"

func (w certificateWorld) installCertManager() api.Key {
	return api.KeyOf(w.Put(&apiextensionsv1.CustomResourceDefinition{ObjectMeta: metav1.ObjectMeta{Name: certManagerResource}, Spec: apiextensionsv1.CustomResourceDefinitionSpec{
		Group: "cert-manager.io", Scope: apiextensionsv1.NamespaceScoped, Names: apiextensionsv1.CustomResourceDefinitionNames{Kind: "Certificate", Plural: "certificates"},
		Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Storage: true}},
	}}))
}

func (w certificateWorld) putCertificate(name string, status map[string]any) api.Key {
	custom := &api.Custom{Resource: certManagerResource}
	custom.Object = map[string]any{
		"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": map[string]any{"namespace": "default", "name": name},
		"spec": map[string]any{"secretName": name}, "status": status,
	}
	return api.KeyOf(w.Must(command.Change{Op: command.Create, Key: api.KeyOf(custom), Object: custom}))
}

// publishForCertManager creates an Ingress for NAME.test, and returns the key of its Secret.
func (w certificateWorld) publishForCertManager(name string) api.Key {
	ing := newIngress("default", name, name, name+".test")
	ing.Spec.IngressClassName, ing.Annotations = nil, map[string]string{"cert-manager.io/cluster-issuer": "letsencrypt"}
	w.Put(ing)
	w.Advance(20 * time.Second)
	return secretKey("default", name)
}

var issuing = []any{map[string]any{"type": "Issuing", "status": "True"}}

// Troupe serves Ingresses with cert-manager's annotation only while cert-manager's CRD is absent. Neither handover
// replaces a valid certificate before its renewal.
func TestCertManagerArrivesAndLeaves(t *testing.T) {
	runWithIssuer(t, func(w certificateWorld) {
		w.configureACME()
		key := w.publishForCertManager("shop")
		first := w.wantCertificate(key, fromACME, "shop.test")
		if w.Get(key).GetAnnotations()["cert-manager.io/issuer-group"] == "" {
			t.Error("cert-manager could mistake the certificate for that of its own issuer")
		}

		crd := w.installCertManager()
		late := w.publishForCertManager("late")
		w.wantAbsent(late)
		w.wantWhy(key, "is valid until")
		custom := w.putCertificate("shop", map[string]any{"conditions": issuing, "nextPrivateKeySecretName": "shop-key"})
		w.Advance(2 * time.Minute)
		w.wantWhy(key, "is not renewed by Troupe: cert-manager's Certificate shop")
		controltest.Update(w.World, key, func(s *corev1.Secret) { s.Annotations = map[string]string{"cert-manager.io/certificate-name": "shop"} })
		if w.remove(custom); w.pair(key) != first {
			t.Error("the Secret has changed")
		}
		w.wantWhy(key, "is not managed by Troupe")

		w.remove(crd)
		w.wantCertificate(late, fromACME, "late.test")
		w.configureACME("issuer", "local")
		w.wantWhy(key, "is not managed by Troupe")
		w.configureACME()
		if w.Advance(certificateLifetime / 2); w.pair(key) != first {
			t.Error("cert-manager's certificate was replaced before its renewal")
		}
		if w.Advance(certificateLifetime / 5); w.wantCertificate(key, fromACME, "shop.test") == first || !certificate.Managed(w.Get(key).(*corev1.Secret)) {
			t.Error("cert-manager's certificate was not renewed")
		}
	})
}

// A Certificate that stays Issuing without a next private key is stuck on the key in Troupe's Secret. Troupe deletes a
// local certificate to unblock it. A trusted ACME certificate is kept for now, with advice to the user. Troupe acts
// after the Certificate has been stuck for a minute.
func TestCertManagerCannotReuseTheKey(t *testing.T) {
	for _, issuer := range []string{fromCA, fromACME} {
		t.Run(issuer, func(t *testing.T) {
			runWithIssuer(t, func(w certificateWorld) {
				if issuer == fromACME {
					w.configureACME()
				}
				key := w.publishForCertManager("shop")
				w.installCertManager()
				w.putCertificate("shop", map[string]any{"conditions": issuing})
				w.Advance(30 * time.Second)
				w.wantCertificate(key, issuer, "shop.test")
				if w.Advance(time.Minute); issuer == fromACME {
					w.wantCertificate(key, issuer, "shop.test")
					w.wantWhy(key, "set its rotationPolicy to Always, or delete the Secret")
					w.wantEvent("shop", certificate.Misconfigured)
					w.Advance(certificateLifetime)
				}
				w.wantAbsent(key)
				w.wantWhy(key, "Certificate shop is responsible")
			})
		})
	}
}
