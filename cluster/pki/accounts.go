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

// derive makes a key that follows from the CA's, for one purpose.
func (c *CA) derive(purpose string) (*ecdsa.PrivateKey, error) {
	own, ok := c.key.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("the CA's key is a %T, want ECDSA", c.key)
	}
	secret, err := own.Bytes()
	if err != nil {
		return nil, err
	}
	curve := elliptic.P256()
	for try := 0; ; try++ { // a number past the curve's order is no key: one of four billion
		derived, err := hkdf.Key(sha256.New, secret, []byte(c.cluster), fmt.Sprintf("%s %d", purpose, try), curve.Params().BitSize/8)
		if err != nil {
			return nil, err
		}
		if key, err := ecdsa.ParseRawPrivateKey(curve, derived); err == nil {
			return key, nil
		}
	}
}
