package volume

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"sync"

	"k8s.io/client-go/util/keyutil"
)

// certificateKey is a key for which a certificate is requested.
type certificateKey struct {
	private []byte // PKCS #8, in PEM
	proof   []byte // an empty PKCS #10 request, which has the public key and proves possession of the private key
}

// generating limits key generation to one CPU, because an RSA key can take seconds.
var generating sync.Mutex

// newCertificateKey generates a key for the keyType of a podCertificate source.
func newCertificateKey(keyType string) (*certificateKey, error) {
	key, err := generateKey(keyType)
	if err != nil {
		return nil, err
	}
	proof, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return &certificateKey{pem.EncodeToMemory(&pem.Block{Type: keyutil.PrivateKeyBlockType, Bytes: der}), proof}, nil
}

func generateKey(keyType string) (crypto.Signer, error) {
	generating.Lock()
	defer generating.Unlock()
	switch keyType {
	case "RSA3072":
		return rsa.GenerateKey(rand.Reader, 3072)
	case "RSA4096":
		return rsa.GenerateKey(rand.Reader, 4096)
	case "ECDSAP256":
		return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	case "ECDSAP384":
		return ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	case "ECDSAP521":
		return ecdsa.GenerateKey(elliptic.P521(), rand.Reader)
	case "ED25519":
		_, key, err := ed25519.GenerateKey(rand.Reader)
		return key, err
	}
	return nil, fmt.Errorf("keyType %q is %w", keyType, ErrUnsupported)
}
