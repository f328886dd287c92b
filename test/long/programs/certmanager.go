package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// certificates declares a self-signed CA and a certificate that it issues.
const certificates = `
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: self}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: ca}
spec: {isCA: true, commonName: ca, secretName: ca, issuerRef: {kind: ClusterIssuer, name: self}}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: ca}
spec: {ca: {secretName: ca}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: shop}
spec: {dnsNames: [shop.test], secretName: shop, issuerRef: {name: ca}}
`

// certificateWithoutSubject passes schema validation, so only the webhook can reject it.
const certificateWithoutSubject = `
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: nobody}
spec: {secretName: nobody, issuerRef: {name: ca}}
`

// certManager checks that cert-manager issues a certificate, and reissues it after its Secret is deleted.
func certManager(s site) {
	// The chart's Job that waits for the webhook would need another image, so wait here instead.
	s.install("cert-manager", certManagerChart(s), "startupapicheck.enabled=false")
	s.eventually("the webhook takes certificates", func() error {
		if _, stderr, code := s.TryTroupe(certificates, "apply", "-f", "-"); code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
	if out, stderr, _ := s.TryTroupe(certificateWithoutSubject, "apply", "-f", "-"); !strings.Contains(stderr, `"webhook.cert-manager.io" denied`) {
		s.t.Errorf("the webhook does not refuse a certificate for nobody: %s%s", out, stderr)
	}

	s.await("certificate/shop", `{.status.conditions[?(@.type=="Ready")].status}`, "True")
	first := awaitCertificate(s)
	s.Troupe("delete", "secret", "shop")
	if awaitCertificate(s).Equal(first) {
		s.t.Errorf("the certificate is the same after its secret was deleted")
	}
}

// awaitCertificate waits for a certificate that matches its key, its DNS name and the CA.
func awaitCertificate(s site) (leaf *x509.Certificate) {
	secrets := s.Client().CoreV1().Secrets("default")
	ca, err := secrets.Get(context.Background(), "ca", metav1.GetOptions{})
	must.Succeed(s.t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca.Data["tls.crt"])
	s.eventually("a certificate is issued", func() error {
		shop, err := secrets.Get(context.Background(), "shop", metav1.GetOptions{})
		if err != nil {
			return err
		}
		pair, err := tls.X509KeyPair(shop.Data["tls.crt"], shop.Data["tls.key"])
		if err != nil {
			return err
		}
		leaf = pair.Leaf
		_, err = leaf.Verify(x509.VerifyOptions{DNSName: "shop.test", Roots: roots})
		return err
	})
	return leaf
}

// certManagerChart packages the chart as cert-manager's Makefile does for a release, with the CRDs among the
// templates.
func certManagerChart(s site) string {
	m := s.module("certmanager", "github.com/cert-manager/cert-manager")
	dir := filepath.Join(s.Dir, "cert-manager")
	must.Succeed(s.t, os.CopyFS(dir, os.DirFS(m.file("deploy/charts/cert-manager"))))
	must.Succeed(s.t, os.CopyFS(filepath.Join(dir, "templates"), os.DirFS(m.file("deploy/crds"))))
	must.Succeed(s.t, os.Remove(filepath.Join(dir, "templates", "README.md")))
	must.Succeed(s.t, os.Rename(filepath.Join(dir, "Chart.template.yaml"), filepath.Join(dir, "Chart.yaml")))
	s.helm("package", dir, "--version", m.Version, "--app-version", m.Version, "--destination", s.Dir)
	return dir + "-" + m.Version + ".tgz"
}
