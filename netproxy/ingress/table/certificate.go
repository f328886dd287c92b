package table

import (
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
)

// DefaultCertificate names the certificate for the hosts that have none.
const DefaultCertificate = "kube-system/troupe-default-certificate"

const (
	maxCertificateBytes = 64 << 10
	// maxKeyBytes admits RSA keys of 8,192 bits. The cost of a handshake grows with the cube of a key's size.
	maxKeyBytes = 4800
)

// Certificate is a certificate chain and its private key, in PEM.
type Certificate struct {
	Chain []byte `json:"chain"`
	Key   []byte `json:"key"`
}

// Size returns the bytes of the chain and the key.
func (c Certificate) Size() int { return len(c.Chain) + len(c.Key) }

// TooLarge reports whether [Certificate.Parse] refuses c for its size alone.
func (c Certificate) TooLarge() bool { return c.Size() > maxCertificateBytes }

// Parse returns an error for a certificate that is invalid, or too expensive to serve.
func (c Certificate) Parse() (tls.Certificate, error) {
	if c.TooLarge() {
		return tls.Certificate{}, fmt.Errorf("the chain and the key exceed %d KiB", maxCertificateBytes>>10)
	}
	for block, rest := pem.Decode(c.Key); block != nil; block, rest = pem.Decode(rest) {
		if strings.HasSuffix(block.Type, "PRIVATE KEY") && len(block.Bytes) > maxKeyBytes {
			return tls.Certificate{}, errors.New("the key has more than 8192 bits")
		}
	}
	return tls.X509KeyPair(c.Chain, c.Key)
}
