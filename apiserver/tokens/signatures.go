package tokens

import (
	"context"
	"crypto/sha256"
	"encoding/base64"

	jose "gopkg.in/go-jose/go-jose.v2"
	"k8s.io/kubernetes/pkg/serviceaccount"
	"k8s.io/utils/lru"
)

// maxSignatures is how many valid signatures a key remembers. Each takes under 200 bytes, whatever the size of its token.
const maxSignatures = 4096

// verifier is a public key that remembers the signatures that it has found valid, because verifying one is a
// large part of a request's cost. It remembers nothing else: Kubernetes' code checks a token's expiry, audiences
// and bound objects for each request. [Issuer.SetKeys] replaces all verifiers.
type verifier struct {
	key   any
	valid *lru.Cache // by the SHA-256 of the token
}

var _ jose.OpaqueVerifier = verifier{}

// VerifyPayload implements [jose.OpaqueVerifier]. signed is a token's header, which names the algorithm, and its claims.
func (v verifier) VerifyPayload(signed, signature []byte, _ jose.SignatureAlgorithm) error {
	token := string(signed) + "." + base64.RawURLEncoding.EncodeToString(signature)
	digest := sha256.Sum256([]byte(token))
	if _, ok := v.valid.Get(digest); ok {
		return nil
	}
	parsed, err := jose.ParseSigned(token)
	if err != nil {
		return err
	}
	if _, err := parsed.Verify(v.key); err != nil {
		return err
	}
	v.valid.Add(digest, struct{}{})
	return nil
}

// verifiers is a keyring for authenticators. It returns each key as its [verifier].
type verifiers struct{ *keyring }

// GetPublicKeys implements [serviceaccount.PublicKeysGetter].
func (v verifiers) GetPublicKeys(ctx context.Context, keyID string) (keys []serviceaccount.PublicKey) {
	current := v.current.Load()
	for _, key := range current.public.GetPublicKeys(ctx, keyID) {
		key.PublicKey = verifier{key: key.PublicKey, valid: current.validSignatures[key.KeyID]}
		keys = append(keys, key)
	}
	return keys
}
