//go:build integration

package member

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// authority is a test CA that replaces cluster/pki.
type authority struct {
	Certificate []byte
	Key         []byte // PKCS 8
}

func newAuthority() (*authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	return &authority{der, pkcs8}, err
}

// identity is a node's certificate and the CAs that it trusts.
type identity struct {
	own  tls.Certificate
	pool *x509.CertPool
}

func (a *authority) issue(node string) (*identity, error) {
	ca, err := x509.ParseCertificate(a.Certificate)
	if err != nil {
		return nil, err
	}
	caKey, err := x509.ParsePKCS8PrivateKey(a.Key)
	if err != nil {
		return nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: node}, DNSNames: []string{node},
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca, key.Public(), caKey)
	if err != nil {
		return nil, err
	}
	i := &identity{own: tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, pool: x509.NewCertPool()}
	i.pool.AddCert(ca)
	return i, nil
}

// tlsFiles are the TLS settings of Consul or its client. They are not passed to a spawned node.
type tlsFiles struct{ ca, cert, key, name string }

// consulName is the name in the certificates of Consul's servers.
const consulName = "server.dc1.consul"

// files writes a certificate with its key, and the CA's.
func (a *authority) files(t testing.TB, name string) tlsFiles {
	t.Helper()
	i, err := a.issue(name)
	if err != nil {
		t.Fatal(err)
	}
	key, err := x509.MarshalPKCS8PrivateKey(i.own.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	write := func(name, kind string, der []byte) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	return tlsFiles{
		ca: write("ca.pem", "CERTIFICATE", a.Certificate), cert: write("cert.pem", "CERTIFICATE", i.own.Certificate[0]),
		key: write("key.pem", "PRIVATE KEY", key), name: consulName,
	}
}

func (i *identity) server() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{i.own}, ClientCAs: i.pool,
		ClientAuth: tls.RequireAndVerifyClientCert, SessionTicketsDisabled: true,
	}
}

func (i *identity) client(m membership.Member) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{i.own}, InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if _, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: i.pool}); err != nil {
				return err
			}
			if name := s.PeerCertificates[0].Subject.CommonName; name != m.Node {
				return fmt.Errorf("certificate is for node %q, expected %q", name, m.Node)
			}
			return nil
		},
	}
}

// authenticate treats every node as a server, except the node named "worker".
func authenticate(s tls.ConnectionState) (pki.Identity, error) {
	name := s.PeerCertificates[0].Subject.CommonName
	return pki.Identity{Node: name, Server: name != "worker"}, nil
}
