//go:build integration

package security_test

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
	"testing"
	"time"

	"golang.org/x/sys/unix"
	jose "gopkg.in/go-jose/go-jose.v2"
	"gopkg.in/go-jose/go-jose.v2/jwt"
	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// startIdentityProvider serves OpenID Connect discovery on h's loopback and returns an ID token
// for the subject ann.
func startIdentityProvider(t *testing.T, h *lab.Host) (provider *httptest.Server, token string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	if err := h.In(func() error {
		provider = httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			issuer := "https://" + r.Host // one document serves as both discovery and key set
			_ = json.NewEncoder(w).Encode(map[string]any{"issuer": issuer, "jwks_uri": issuer, "keys": []jose.JSONWebKey{{Key: key.Public()}}})
		}))
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(provider.Close)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil)
	if err == nil {
		token, err = jwt.Signed(signer).Claims(map[string]any{"iss": provider.URL, "aud": "troupe", "sub": "ann", "exp": time.Now().Add(time.Hour).Unix()}).CompactSerialize()
	}
	if err != nil {
		t.Fatal(err)
	}
	return provider, token
}

func TestAuthenticationConfigIsReadAndReloaded(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "authentication.yaml")
	h := e2e.NewHost(t, lab.Options{Flags: []string{"--authentication-config", file}})
	provider, token := startIdentityProvider(t, h)
	configure := func(prefix string) {
		ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw})
		if err := os.WriteFile(file, fmt.Appendf(nil, `apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
jwt:
- issuer: {url: %q, audiences: [troupe], certificateAuthority: %q}
  claimMappings: {username: {claim: sub, prefix: %q}}
`, provider.URL, ca, prefix), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	waitForUser := func(want string) {
		config := h.Config()
		config.BearerToken = token
		reviews := kubernetes.NewForConfigOrDie(config).AuthenticationV1().SelfSubjectReviews()
		lab.Eventually(t, e2e.Timeout, "the token authenticates "+want, func() error {
			review, err := reviews.Create(t.Context(), &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
			if err == nil && review.Status.UserInfo.Username != want {
				err = fmt.Errorf("the user is %s", review.Status.UserInfo.Username)
			}
			return err
		})
	}
	configure("first:")
	h.Up()
	waitForUser("first:ann")
	configure("second:")
	if err := unix.Kill(h.PID(), unix.SIGHUP); err != nil {
		t.Fatal(err)
	}
	waitForUser("second:ann")
}
