package server

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// certificate returns the certificate of the most specific host that has one.
func (l *listener) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	routes := l.server.snapshot.Load()
	scopes := routes.scopes(l.port, localAddr(hello.Conn)) // the groups of hosts that this port and address serve
	for h := range routes.matchingHosts(scopes, strings.ToLower(hello.ServerName)) {
		var first *tls.Certificate // served if the client supports none of the host's certificates
		for _, name := range h.certificates {
			c := routes.certificates[name].get()
			if c != nil && (len(h.certificates) == 1 || hello.SupportsCertificate(c) == nil) {
				return c, nil
			}
			if first == nil {
				first = c
			}
		}
		if first != nil {
			return first, nil
		}
	}
	if c := routes.certificates[table.DefaultCertificate].get(); c != nil {
		return c, nil
	}
	return l.server.fallback.get()
}

// lazyCertificate is parsed by the first handshake that needs it, so that one namespace's keys do
// not delay updates of the table.
type lazyCertificate func() *tls.Certificate

// get returns nil if the certificate is missing or invalid.
func (c lazyCertificate) get() *tls.Certificate {
	if c == nil {
		return nil
	}
	return c()
}

// deferParsing returns the function that turns a certificate of the route table into a lazyCertificate.
func deferParsing(log *slog.Logger) func(string, *table.Certificate) (lazyCertificate, error) {
	return func(name string, c *table.Certificate) (lazyCertificate, error) {
		return sync.OnceValue(func() *tls.Certificate {
			pair, err := c.Parse()
			if err != nil {
				log.Warn("a certificate is invalid", slog.String("name", name), slog.Any("error", err))
				return nil
			}
			return &pair
		}), nil
	}
}

// fallbackCertificate is the self-signed certificate that stands in for a missing default certificate.
type fallbackCertificate struct {
	once        sync.Once
	certificate *tls.Certificate
	err         error
}

func (f *fallbackCertificate) get() (*tls.Certificate, error) {
	f.once.Do(func() { f.certificate, f.err = selfSigned() })
	return f.certificate, f.err
}

func selfSigned() (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Troupe ingress default certificate"}, DNSNames: []string{"ingress.invalid"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(10, 0, 0),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}
