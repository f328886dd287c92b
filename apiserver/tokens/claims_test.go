package tokens

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"gopkg.in/go-jose/go-jose.v2/jwt"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/authentication/authenticator"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/kubernetes/pkg/serviceaccount"
	"k8s.io/utils/lru"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/must"
)

// fixture is an issuer with the objects that its tokens are bound to.
type fixture struct {
	t         *testing.T
	key       *ecdsa.PrivateKey
	issuer    *Issuer
	objects   map[string]api.Object // by resource
	audiences authenticator.Audiences
	auth      authenticator.Request
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	return must.Get(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
}

var meta = metav1.ObjectMeta{Namespace: "default", Name: "robot", UID: "1"}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, key: newKey(t), objects: map[string]api.Object{
		"serviceaccounts": &corev1.ServiceAccount{ObjectMeta: meta}, "pods": &corev1.Pod{ObjectMeta: meta}, "secrets": &corev1.Secret{ObjectMeta: meta},
	}}
	f.issuer = must.Get(New(f.key, "cluster.local"))(t)
	f.audiences = f.issuer.Audiences()
	get := func(_ context.Context, key api.Key) (api.Object, error) {
		if o, ok := f.objects[key.Resource]; ok {
			return o, nil
		}
		return nil, errors.New("not found")
	}
	f.auth = must.Get(f.issuer.Authenticator(get, get, &clientcorev1.CoreV1Client{}))(t)
	return f
}

// token returns a token that is valid for lifetime, and is bound to the pod and the Secret.
func (f *fixture) token(lifetime time.Duration) string {
	ref := map[string]any{"name": meta.Name, "uid": meta.UID}
	return must.Get(f.issuer.GenerateToken(f.t.Context(),
		&jwt.Claims{Audience: jwt.Audience(f.audiences), Expiry: jwt.NewNumericDate(time.Now().Add(lifetime))},
		map[string]any{"kubernetes.io": map[string]any{"namespace": meta.Namespace, "serviceaccount": ref, "pod": ref, "secret": ref}}))(f.t)
}

// legacyToken returns a token that is stored in the Secret.
func (f *fixture) legacyToken() string {
	secret := f.objects["secrets"].(*corev1.Secret)
	public, private := serviceaccount.LegacyClaims(corev1.ServiceAccount{ObjectMeta: meta}, *secret)
	token := must.Get(f.issuer.Old.GenerateToken(f.t.Context(), public, private))(f.t)
	secret.Data = map[string][]byte{corev1.ServiceAccountTokenKey: []byte(token)}
	secret.Labels = map[string]string{serviceaccount.LastUsedLabelKey: time.Now().UTC().Format(time.DateOnly)} // so no write is needed
	return token
}

func (f *fixture) accepts(token string) bool {
	r := &http.Request{Header: http.Header{"Authorization": {"Bearer " + token}}}
	_, ok, _ := f.auth.AuthenticateRequest(r.WithContext(authenticator.WithAudiences(f.t.Context(), f.audiences)))
	return ok
}

func (f *fixture) remembered() *lru.Cache { return f.issuer.keys.current.Load().verified }

func TestASignatureIsVerifiedOnce(t *testing.T) {
	f := newFixture(t)
	used, unused := f.token(time.Hour), f.token(time.Hour)
	if !f.accepts(used) {
		t.Fatal("the token was rejected")
	}
	f.key.PublicKey = newKey(t).PublicKey // from now on, every verification fails
	if f.accepts(unused) {
		t.Error("a new signature was not verified")
	}
	if !f.accepts(used) {
		t.Error("the signature was verified again")
	}
}

// Only the verified claims are cached. All checks of them must run for each request.
func TestARememberedTokenIsRevokedImmediately(t *testing.T) {
	bound := func(f *fixture) string { return f.token(time.Hour) }
	deletion := func(resource string) func(*fixture) { return func(f *fixture) { delete(f.objects, resource) } }
	recreation := func(f *fixture) { f.objects["pods"].SetUID("2") }
	otherAudience := func(f *fixture) { f.audiences = authenticator.Audiences{"bank"} }
	replacement := func(f *fixture) { f.legacyToken() }
	rotation := func(f *fixture) {
		if err := f.issuer.SetKeys(newKey(f.t)); err != nil {
			f.t.Fatal(err)
		}
	}
	for name, c := range map[string]struct {
		issue  func(*fixture) string
		revoke func(*fixture)
	}{
		"expiry":                         {bound, func(*fixture) { time.Sleep(time.Hour + jwt.DefaultLeeway + time.Second) }},
		"another audience":               {bound, otherAudience},
		"re-created pod":                 {bound, recreation},
		"deleted pod":                    {bound, deletion("pods")},
		"deleted Secret":                 {bound, deletion("secrets")},
		"deleted ServiceAccount":         {bound, deletion("serviceaccounts")},
		"retired key":                    {bound, rotation},
		"legacy, deleted Secret":         {(*fixture).legacyToken, deletion("secrets")},
		"legacy, deleted ServiceAccount": {(*fixture).legacyToken, deletion("serviceaccounts")},
		"legacy, another audience":       {(*fixture).legacyToken, otherAudience},
		"legacy, replaced in its Secret": {(*fixture).legacyToken, replacement},
		"legacy, retired key":            {(*fixture).legacyToken, rotation},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				token := c.issue(f)
				if !f.accepts(token) || f.remembered().Len() != 1 {
					t.Fatal("the token was not accepted and remembered")
				}
				c.revoke(f)
				if f.accepts(token) {
					t.Error("the token is still accepted")
				}
			})
		})
	}
}

func TestARememberedSignatureFitsOnlyItsToken(t *testing.T) {
	f := newFixture(t)
	short, long := f.token(time.Hour), f.token(2*time.Hour)
	if !f.accepts(short) || !f.accepts(long) {
		t.Fatal("a token was rejected")
	}
	mixed := long[:strings.LastIndex(long, ".")] + short[strings.LastIndex(short, "."):]
	for range 2 { // a failure must not be remembered as a success
		if f.accepts(mixed) {
			t.Error("one token's claims were accepted with another's signature")
		}
	}
}

func TestRememberedTokensAreBounded(t *testing.T) {
	f := newFixture(t)
	for range maxCachedTokens + 1 {
		if !f.accepts(f.token(time.Hour)) {
			t.Fatal("a token was rejected")
		}
	}
	if n := f.remembered().Len(); n != maxCachedTokens {
		t.Errorf("%d tokens are remembered, want %d", n, maxCachedTokens)
	}
}

func TestALargeTokenIsNotRemembered(t *testing.T) {
	f := newFixture(t)
	f.audiences = append(f.audiences, strings.Repeat("a", maxCachedTokenBytes))
	if !f.accepts(f.token(time.Hour)) || f.remembered().Len() != 0 {
		t.Error("expected the token to be accepted, but not remembered")
	}
}

// Kubernetes' authenticator handles the first request, and the cache handles the second.
func TestARememberedTokenHasTheSameResult(t *testing.T) {
	f := newFixture(t)
	f.audiences = append(f.audiences, "bank")
	authenticate := func(token string) (*authenticator.Response, map[string]string) {
		ctx := audit.WithAuditContext(t.Context())
		r := &http.Request{Header: http.Header{"Authorization": {"Bearer " + token}}}
		response, ok, err := f.auth.AuthenticateRequest(r.WithContext(ctx))
		if !ok {
			t.Fatal("the token was rejected:", err)
		}
		return response, audit.AuditContextFrom(ctx).GetEventAnnotations()
	}
	for name, token := range map[string]string{"bound": f.token(time.Hour), "legacy": f.legacyToken()} {
		want, wantAnnotations := authenticate(token)
		got, annotations := authenticate(token)
		if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(annotations, wantAnnotations) {
			t.Errorf("%s: got %+v with %v, want %+v with %v", name, got, annotations, want, wantAnnotations)
		}
	}
}
