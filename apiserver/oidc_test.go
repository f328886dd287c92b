package apiserver_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	jose "gopkg.in/go-jose/go-jose.v2"
	"gopkg.in/go-jose/go-jose.v2/jwt"
	authenticationv1 "k8s.io/api/authentication/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/apiserver/oidc"
	"github.com/troupe-sh/troupe/apiserver/tokens"
	"github.com/troupe-sh/troupe/internal/must"
)

// identityProvider serves OpenID Connect discovery on loopback and signs ID tokens.
type identityProvider struct {
	*httptest.Server
	key *ecdsa.PrivateKey
}

func newIdentityProvider(t *testing.T) *identityProvider {
	p := &identityProvider{key: must.Get(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)}
	p.Server = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		issuer := "https://" + r.Host
		_ = json.NewEncoder(w).Encode(map[string]any{
			"/.well-known/openid-configuration": map[string]string{"issuer": issuer, "jwks_uri": issuer + "/keys"},
			"/keys":                             jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: p.key.Public(), Use: "sig"}}},
		}[r.URL.Path])
	}))
	t.Cleanup(p.Close)
	return p
}

// token returns a valid ID token for ann, with overrides applied to its claims.
func (p *identityProvider) token(t *testing.T, overrides map[string]any) string {
	signer := must.Get(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: p.key}, nil))(t)
	return must.Get(jwt.Signed(signer).Claims(map[string]any{
		"iss": p.URL, "aud": "troupe", "sub": "ann", "groups": []string{"dev"}, "mfa": true, "exp": time.Now().Add(time.Hour).Unix(),
	}).Claims(overrides).CompactSerialize())(t)
}

func (p *identityProvider) configuration() string {
	return fmt.Sprintf(`apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
jwt:
- issuer: {url: %q, audiences: [troupe], certificateAuthority: %q}
  claimMappings:
    username: {claim: sub, prefix: "oidc:"}
    groups: {claim: groups, prefix: "oidc:"}
  claimValidationRules:
  - {expression: "claims.mfa == true", message: a second factor is required}
`, p.URL, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Certificate().Raw}))
}

func loadOIDC(t *testing.T, text string) (oidc.Config, error) {
	file := filepath.Join(t.TempDir(), "authentication.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return oidc.Load(file, tokens.Issuers("cluster.local"))
}

func TestUsersLogInByOIDC(t *testing.T) {
	t.Parallel()
	s, p := startAPIServer(t), newIdentityProvider(t)
	configure := func(c oidc.Config) {
		if err := s.API.SetOIDC(c); err != nil {
			t.Fatal(err)
		}
	}
	whoAmI := func(token string) (authenticationv1.UserInfo, error) {
		review, err := tokenClient(t, s, token).AuthenticationV1().SelfSubjectReviews().Create(t.Context(), &authenticationv1.SelfSubjectReview{}, createOptions)
		return review.Status.UserInfo, err
	}
	valid := p.token(t, map[string]any{})
	if _, err := whoAmI(valid); !apierrors.IsUnauthorized(err) {
		t.Errorf("without a configuration: %v", err)
	}

	configure(must.Get(loadOIDC(t, p.configuration()))(t))
	must.EventuallySucceed(t, time.Minute, "the provider's keys are fetched", func() error { _, err := whoAmI(valid); return err })
	configure(must.Get(loadOIDC(t, p.configuration()))(t)) // an unchanged provider is not interrupted
	if who, err := whoAmI(valid); err != nil || who.Username != "oidc:ann" || !slices.Equal(who.Groups, []string{"oidc:dev", "system:authenticated"}) {
		t.Errorf("user %+v, %v", who, err)
	}
	review := must.Get(s.Client("").AuthenticationV1().TokenReviews().Create(t.Context(), &authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: valid}}, createOptions))(t)
	if review.Status.User.Username != "oidc:ann" {
		t.Errorf("TokenReview: %+v", review.Status)
	}

	list := func() error {
		_, err := tokenClient(t, s, valid).CoreV1().ConfigMaps("default").List(t.Context(), metav1.ListOptions{})
		return err
	}
	if err := list(); !apierrors.IsForbidden(err) {
		t.Errorf("without a role: %v", err)
	}
	s.Must(&rbacv1.Role{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "reader"},
		Rules:      []rbacv1.PolicyRule{{Verbs: []string{"list"}, APIGroups: []string{""}, Resources: []string{"configmaps"}}},
	})
	binding := roleBinding("Role", "reader", "oidc:dev")
	binding.Subjects[0].Kind = rbacv1.GroupKind
	s.Must(binding)
	if err := list(); err != nil {
		t.Errorf("with a role for the group: %v", err)
	}

	for name, token := range map[string]string{
		"expired":           p.token(t, map[string]any{"exp": time.Now().Add(-time.Hour).Unix()}),
		"another audience":  p.token(t, map[string]any{"aud": "other"}),
		"another issuer":    p.token(t, map[string]any{"iss": p.URL + "/other"}),
		"another key":       newIdentityProvider(t).token(t, map[string]any{"iss": p.URL}),
		"a claim rule":      p.token(t, map[string]any{"mfa": false}),
		"without signature": valid[:strings.LastIndex(valid, ".")+1],
	} {
		if _, err := whoAmI(token); !apierrors.IsUnauthorized(err) {
			t.Errorf("%s: got %v, want Unauthorized", name, err)
		}
	}

	configure(oidc.Config{})
	if _, err := whoAmI(valid); !apierrors.IsUnauthorized(err) {
		t.Errorf("after the provider was removed: %v", err)
	}
}

func TestAnInvalidAuthenticationConfigurationIsRefused(t *testing.T) {
	t.Parallel()
	p := newIdentityProvider(t)
	replace := func(from, to string) string { return strings.Replace(p.configuration(), from, to, 1) }
	for want, text := range map[string]string{
		"URL scheme must be https":                 replace("https://", "http://"),
		"must not overlap with disallowed":         replace(p.URL, "https://kubernetes.default.svc.cluster.local"),
		`unknown field "jwt[0].claimMaps"`:         replace("claimMappings", "claimMaps"),
		"compilation failed":                       replace("== true", "=="),
		"egressSelectorType: not supported":        replace("audiences:", "egressSelectorType: cluster, audiences:"),
		"anonymous: not supported":                 p.configuration() + "anonymous: {enabled: false}",
		"kind must be AuthenticationConfiguration": "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration",
	} {
		if _, err := loadOIDC(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
