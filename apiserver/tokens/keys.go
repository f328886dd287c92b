package tokens

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"sync"
	"sync/atomic"

	"gopkg.in/go-jose/go-jose.v2/jwt"
	"k8s.io/kubernetes/pkg/serviceaccount"
	"k8s.io/utils/lru"
)

// keyring signs and verifies tokens with keys that a CA rotation replaces.
type keyring struct {
	current atomic.Pointer[keySet]

	mu        sync.Mutex
	listeners []serviceaccount.Listener
}

type keySet struct {
	generators map[string]serviceaccount.TokenGenerator // by issuer name
	public     serviceaccount.PublicKeysGetter

	verified *lru.Cache // the claims of tokens that these keys signed, by cacheKey
}

// SetKeys makes signer sign new tokens. Tokens of signer and of others are accepted.
func (i *Issuer) SetKeys(signer *ecdsa.PrivateKey, others ...crypto.PublicKey) (err error) {
	next := &keySet{generators: map[string]serviceaccount.TokenGenerator{}, verified: lru.New(maxCachedTokens)}
	for _, name := range []string{i.name, serviceaccount.LegacyIssuer} {
		if next.generators[name], err = serviceaccount.JWTTokenGenerator(name, signer); err != nil {
			return err
		}
	}
	public := []any{signer.Public()}
	for _, key := range others {
		public = append(public, key)
	}
	if next.public, err = serviceaccount.StaticPublicKeysGetter(public); err != nil {
		return err
	}
	i.keys.mu.Lock()
	defer i.keys.mu.Unlock()
	i.keys.current.Store(next)
	for _, l := range i.keys.listeners {
		l.Enqueue()
	}
	return nil
}

// AddListener implements [serviceaccount.PublicKeysGetter].
func (k *keyring) AddListener(l serviceaccount.Listener) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.listeners = append(k.listeners, l)
}

// GetCacheAgeMaxSeconds implements [serviceaccount.PublicKeysGetter].
func (k *keyring) GetCacheAgeMaxSeconds() int { return k.current.Load().public.GetCacheAgeMaxSeconds() }

// GetPublicKeys implements [serviceaccount.PublicKeysGetter].
func (k *keyring) GetPublicKeys(ctx context.Context, keyID string) []serviceaccount.PublicKey {
	return k.current.Load().public.GetPublicKeys(ctx, keyID)
}

// generator signs for one issuer name with the current key.
type generator struct {
	keys   *keyring
	issuer string
}

// GenerateToken implements [serviceaccount.TokenGenerator].
func (g generator) GenerateToken(ctx context.Context, claims *jwt.Claims, private any) (string, error) {
	return g.keys.current.Load().generators[g.issuer].GenerateToken(ctx, claims, private)
}
