package issuer

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"k8s.io/client-go/util/keyutil"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// This file is the local CA, which signs HTTPS certificates without an ACME server.

const (
	caLifetime   = 10 * 365 * 24 * time.Hour
	leafLifetime = 90 * 24 * time.Hour
	backdate     = time.Hour // for clients whose clocks are behind
)

// NewKey implements [certificate.Issuer].
func (*Issuer) NewKey() (string, error) {
	_, text, err := generateKey()
	return text, err
}

// NewCA implements [certificate.Issuer]. The CA stays valid if now is wrong and the clock is corrected later.
func (*Issuer) NewCA(now time.Time) (certificate.KeyPair, error) {
	return createKeyPair(&x509.Certificate{
		// The suffix tells the CAs of several clusters apart in a trust store.
		Subject:   pkix.Name{CommonName: "Troupe local CA " + rand.Text()[:8]},
		NotBefore: wallclock.Backdate(now.Add(-backdate)), NotAfter: wallclock.Expiry(now, caLifetime),
		KeyUsage: x509.KeyUsageCertSign, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true, IsCA: true, MaxPathLenZero: true,
	}, nil)
}

// Sign implements [certificate.Issuer].
func (*Issuer) Sign(ca certificate.KeyPair, hosts []string, now time.Time) (certificate.KeyPair, error) {
	parent, err := tls.X509KeyPair([]byte(ca.Chain), []byte(ca.Key))
	switch {
	case err != nil: // reported below
	case !parent.Leaf.IsCA:
		err = errors.New("its certificate is not a CA certificate")
	case !parent.Leaf.NotAfter.After(now):
		err = fmt.Errorf("it has expired, unless the leader's clock (%s) is ahead", now.UTC().Format(time.RFC3339))
	case wallclock.IsFuture(parent.Leaf.NotBefore, now):
		err = fmt.Errorf("it is not valid for another %s, unless the leader's clock (%s) is behind", wallclock.Format(parent.Leaf.NotBefore.Sub(now)), now.UTC().Format(time.RFC3339))
	}
	if err != nil {
		return certificate.KeyPair{}, &certificate.Error{Final: true, Problem: certificate.Problemf(certificate.Misconfigured,
			"the local CA cannot sign: %v; replace Secret kube-system/%s, or delete it to get a new CA", err, certificate.LocalCASecret)}
	}
	leaf := &x509.Certificate{
		DNSNames: hosts, NotBefore: now.Add(-backdate), NotAfter: now.Add(min(leafLifetime, parent.Leaf.NotAfter.Sub(now))),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, BasicConstraintsValid: true,
	}
	if len(hosts[0]) <= 64 { // the limit for a common name
		leaf.Subject.CommonName = hosts[0]
	}
	pair, err := createKeyPair(leaf, &parent)
	isIntermediate := parent.Leaf.CheckSignatureFrom(parent.Leaf) != nil // not self-signed
	// Clients need an intermediate CA in the chain.
	if isIntermediate {
		for _, der := range parent.Certificate {
			pair.Chain += encodePEM("CERTIFICATE", der)
		}
	}
	return pair, err
}

// createKeyPair generates a key and its certificate, which is self-signed if parent is nil.
func createKeyPair(template *x509.Certificate, parent *tls.Certificate) (certificate.KeyPair, error) {
	key, keyPEM, err := generateKey()
	if err != nil {
		return certificate.KeyPair{}, err
	}
	if parent == nil {
		parent = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent.Leaf, key.Public(), parent.PrivateKey)
	if err != nil {
		return certificate.KeyPair{}, fmt.Errorf("sign a certificate: %w", err)
	}
	return certificate.KeyPair{Chain: encodePEM("CERTIFICATE", der), Key: keyPEM}, nil
}

func generateKey() (key crypto.Signer, keyPEM string, err error) {
	if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return nil, "", fmt.Errorf("generate a key: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return key, encodePEM("PRIVATE KEY", der), err
}

func parseKey(keyPEM string) (crypto.Signer, error) {
	key, err := keyutil.ParsePrivateKeyPEM([]byte(keyPEM))
	if err != nil {
		return nil, err
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("a key of type %T cannot sign", key)
	}
	return signer, nil
}

func parseLeaf(chain string) (*x509.Certificate, error) {
	block, _ := pem.Decode([]byte(chain))
	if block == nil {
		return nil, errors.New("the chain contains no PEM certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}
