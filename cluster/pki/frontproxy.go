package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"time"

	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"
)

// FrontProxyName is whom extension servers believe when he says for whom he asks.
const FrontProxyName = "front-proxy-client"

// FrontProxy is the certificate, in PEM, of the authority that the API server's own
// certificate for extension servers comes from. It is another than the CA, which
// certifies users by whatever name they have. Each server makes the same.
func (c *CA) FrontProxy() ([]byte, error) {
	ca, err := c.frontProxy()
	if err != nil {
		return nil, err
	}
	return cert.EncodeCertificates(ca.certificate)
}

func (c *CA) frontProxy() (*CA, error) {
	key, err := c.derive("troupe front proxy")
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "front-proxy-ca", SerialNumber: c.certificate.Subject.SerialNumber},
		NotBefore:             c.certificate.NotBefore,
		NotAfter:              c.certificate.NotAfter,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key) // without chance the signature is always the same
	if err != nil {
		return nil, err
	}
	own, err := x509.ParseCertificate(der)
	return &CA{certificate: own, key: key}, err
}

// FrontProxyClient makes what the API server shows to extension servers: a certificate
// and its key, in PEM. Later calls return the same.
func (c *CA) FrontProxyClient(now time.Time) ([]byte, error) {
	if made := c.proxyClient.Load(); made != nil {
		return *made, nil
	}
	ca, err := c.frontProxy()
	if err != nil {
		return nil, err
	}
	own, err := NewKey()
	if err != nil {
		return nil, err
	}
	made, err := ca.sign(&x509.Certificate{
		Subject:     pkix.Name{CommonName: FrontProxyName},
		NotAfter:    ca.certificate.NotAfter,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, own.Public(), now)
	if err != nil {
		return nil, err
	}
	certificate, err := cert.EncodeCertificates(made)
	if err != nil {
		return nil, err
	}
	secret, err := keyutil.MarshalPrivateKeyToPEM(own)
	if err != nil {
		return nil, err
	}
	c.proxyClient.CompareAndSwap(nil, new(append(certificate, secret...)))
	return *c.proxyClient.Load(), nil
}
