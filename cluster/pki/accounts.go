package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
)

// TokenKey signs service account tokens. It is derived from the CA's key, so every server
// has the same key and a CA rotation replaces it. It does not reveal the CA's key.
func (c *CA) TokenKey() (*ecdsa.PrivateKey, error) { return c.derive("troupe service account tokens") }

// derive derives a key for one purpose from the CA's key.
func (c *CA) derive(purpose string) (*ecdsa.PrivateKey, error) {
	caKey, ok := c.key.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("the CA's key is a %T, want ECDSA", c.key)
	}
	secret, err := caKey.Bytes()
	if err != nil {
		return nil, err
	}
	curve := elliptic.P256()
	for try := 0; ; try++ { // one candidate in four billion exceeds the curve's order
		derived, err := hkdf.Key(sha256.New, secret, []byte(c.cluster), fmt.Sprintf("%s %d", purpose, try), curve.Params().BitSize/8)
		if err != nil {
			return nil, err
		}
		if key, err := ecdsa.ParseRawPrivateKey(curve, derived); err == nil {
			return key, nil
		}
	}
}
