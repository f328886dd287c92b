package tokens

import (
	"context"
	"crypto/sha256"

	"gopkg.in/go-jose/go-jose.v2/jwt"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	apiserverserviceaccount "k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/kubernetes/pkg/serviceaccount"
)

// The bounds of the cache. A pod's token has about 1 kB, but a client can request one with audiences of any length.
const (
	maxCachedTokens     = 4096
	maxCachedTokenBytes = 2 << 10
)

// legacyTokenAnnotation is Kubernetes' audit annotation for a token without audiences.
const legacyTokenAnnotation = "authentication.k8s.io/legacy-token"

// claims is the content of a token whose issuer and signature are verified. Requests share it and must not modify it.
type claims[Private any] struct {
	public  *jwt.Claims
	private *Private
}

// cachingAuthenticator authenticates the tokens of one issuer name. It caches their claims, because parsing and
// verifying a token is a large part of a request's cost. It caches no decision: each request checks the audiences,
// and validator checks the expiry and the bound objects. The cache is part of the [keySet] that verified the
// signatures, so [Issuer.SetKeys] discards it.
type cachingAuthenticator[Private any] struct {
	issuer    string
	keys      *keyring
	audiences authenticator.Audiences // the default for both tokens and requests
	validator serviceaccount.Validator[Private]
}

func newCachingAuthenticator[Private any](i *Issuer, name string, validator serviceaccount.Validator[Private]) authenticator.Token {
	return cachingAuthenticator[Private]{issuer: name, keys: i.keys, audiences: i.Audiences(), validator: validator}
}

// cacheKey identifies a token without retaining it.
type cacheKey struct {
	issuer string
	digest [sha256.Size]byte
}

// AuthenticateToken implements [authenticator.Token].
func (a cachingAuthenticator[Private]) AuthenticateToken(ctx context.Context, token string) (*authenticator.Response, bool, error) {
	keys := a.keys.current.Load()
	key := cacheKey{issuer: a.issuer, digest: sha256.Sum256([]byte(token))}
	if entry, ok := keys.verified.Get(key); ok {
		cached := entry.(claims[Private])
		if audiences := a.matchAudiences(ctx, cached.public); len(audiences) > 0 { // otherwise Kubernetes' code reports the mismatch
			return a.validate(ctx, token, cached, audiences)
		}
	}
	capture := &capturingValidator[Private]{next: a.validator}
	uncached := serviceaccount.JWTTokenAuthenticator[Private]([]string{a.issuer}, keys.public, a.audiences, capture)
	response, ok, err := uncached.AuthenticateToken(ctx, token)
	if ok && len(token) <= maxCachedTokenBytes {
		keys.verified.Add(key, capture.claims)
	}
	return response, ok, err
}

// matchAudiences returns the audiences of a token that the request accepts.
func (a cachingAuthenticator[Private]) matchAudiences(ctx context.Context, public *jwt.Claims) authenticator.Audiences {
	accepted, ok := authenticator.AudiencesFrom(ctx)
	if !ok {
		accepted = a.audiences
	}
	if len(public.Audience) == 0 {
		return a.audiences.Intersect(accepted)
	}
	return authenticator.Audiences(public.Audience).Intersect(accepted)
}

func (a cachingAuthenticator[Private]) validate(ctx context.Context, token string, c claims[Private], audiences authenticator.Audiences) (*authenticator.Response, bool, error) {
	if len(c.public.Audience) == 0 {
		audit.AddAuditAnnotation(ctx, legacyTokenAnnotation, c.public.Subject)
	}
	account, err := a.validator.Validate(ctx, token, c.public, c.private)
	if err != nil {
		return nil, false, err
	}
	return &authenticator.Response{User: account.UserInfo(), Audiences: audiences}, true, nil
}

// capturingValidator keeps the claims that Kubernetes' authenticator has parsed and verified.
type capturingValidator[Private any] struct {
	next   serviceaccount.Validator[Private]
	claims claims[Private]
}

// Validate implements [serviceaccount.Validator].
func (v *capturingValidator[Private]) Validate(ctx context.Context, token string, public *jwt.Claims, private *Private) (*apiserverserviceaccount.ServiceAccountInfo, error) {
	v.claims = claims[Private]{public: public, private: private}
	return v.next.Validate(ctx, token, public, private)
}
