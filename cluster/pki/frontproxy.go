package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"time"

	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"
)

// FrontProxyName is the client name from which extension API servers accept headers that identify a user.
const FrontProxyName = "front-proxy-client"

// FrontProxy returns the certificate, in PEM, of the CA that signs the API server's client certificate for
// extension API servers. It is separate from the cluster's CA, which can certify a user with any name. Every
// server derives the same certificate.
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
	der, err := x509.CreateCertificate(nil, template, template, key.Public(), key) // a nil reader makes the signature deterministic
	if err != nil {
		return nil, err
	}
	own, err := x509.ParseCertificate(der)
	return &CA{certificate: own, key: key}, err
}

// FrontProxyClient returns the client certificate and key, in PEM, that the API server presents to extension
// API servers. The first call creates them. The certificate is valid for as long as the CA, whatever the
// current time, so that it survives the correction of a clock.
func (c *CA) FrontProxyClient(_ time.Time) ([]byte, error) {
	if made := c.proxyClient.Load(); made != nil {
		return *made, nil
	}
	ca, err := c.frontProxy()
	if err != nil {
		return nil, err
	}
	clientKey, err := NewKey()
	if err != nil {
		return nil, err
	}
	made, err := ca.sign(&x509.Certificate{
		Subject:     pkix.Name{CommonName: FrontProxyName},
		NotAfter:    ca.certificate.NotAfter,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, clientKey.Public(), ca.certificate.NotBefore)
	if err != nil {
		return nil, err
	}
	certificate, err := cert.EncodeCertificates(made)
	if err != nil {
		return nil, err
	}
	keyPEM, err := keyutil.MarshalPrivateKeyToPEM(clientKey)
	if err != nil {
		return nil, err
	}
	bundle := append(certificate, keyPEM...)
	c.proxyClient.CompareAndSwap(nil, &bundle) // concurrent callers all return the first one stored
	return *c.proxyClient.Load(), nil
}
