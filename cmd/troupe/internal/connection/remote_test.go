package connection

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/troupe-sh/troupe/internal/must"
)

// The server presents its renewed CA, which has the same key as the expired one.
func TestAKubeconfigWithAnExpiredCANamesItsReplacement(t *testing.T) {
	const year = 365 * 24 * time.Hour
	now := time.Now()
	key := must.Get(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	ca := x509.Certificate{Subject: pkix.Name{CommonName: "test"}, IsCA: true, BasicConstraintsValid: true}
	issue := func(template x509.Certificate, expires time.Time) *x509.Certificate {
		template.NotBefore, template.NotAfter = expires.Add(-year), expires
		der := must.Get(x509.CreateCertificate(rand.Reader, &template, &ca, key.Public(), key))(t)
		return must.Get(x509.ParseCertificate(der))(t)
	}
	past, future := now.Add(-year), now.Add(year/2)
	chain := [][]byte{issue(x509.Certificate{DNSNames: []string{"troupe"}}, future).Raw, issue(ca, future).Raw}
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: chain, PrivateKey: key}}}
	server.StartTLS()
	defer server.Close()

	user := x509.Certificate{Subject: pkix.Name{CommonName: "ann", Organization: []string{"ops"}}}
	config := &rest.Config{Host: server.URL, TLSClientConfig: rest.TLSClientConfig{
		ServerName: "troupe",
		CAData:     must.Get(cert.EncodeCertificates(issue(ca, past)))(t),
		CertData:   must.Get(cert.EncodeCertificates(issue(user, past)))(t),
		KeyData:    must.Get(keyutil.MarshalPrivateKeyToPEM(key))(t),
	}}
	r := must.Get(newRemote(kubeContext{cluster: &clientcmdapi.Cluster{}, config: config}, false))(t)
	const want = `"troupe credential create --user ann --group ops --ttl 8760h FILE"`
	if err := r.verify(); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %s", err, want)
	}
}
