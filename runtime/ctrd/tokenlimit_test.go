//go:build integration

package ctrd_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A tenant chooses the registry, whose token response the agent reads into memory. The limit is 4 MiB. The test's
// server adds token authentication to a registry with one valid image (pullproof_test.go).
func TestATokenResponseIsLimited(t *testing.T) {
	m := newTestNode(t)
	registry, layer := newRawRegistry(t), tarOf(t, t.Name())
	registry.setManifest(registry.addConfig(digest.FromBytes(layer)), registry.addLayer(layer))
	pull := func(padding int) error {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path == "/token":
				_, _ = fmt.Fprintf(w, `{"token": "t", "padding": "%s"}`, strings.Repeat("x", padding))
			case r.Header.Get("Authorization") != "Bearer t":
				w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token"`)
				w.WriteHeader(http.StatusUnauthorized)
			default:
				registry.ServeHTTP(w, r)
			}
		}))
		defer server.Close()
		_, err := m.Pull(t.Context(), server.Listener.Addr().String()+"/app:1", container.Auth{}, nil)
		return err
	}
	if err := pull(1 << 20); err != nil {
		t.Errorf("a response of 1 MiB: got %v, want success", err)
	}
	if err := pull(10 << 20); !errors.As(err, new(*http.MaxBytesError)) {
		t.Errorf("a response of 10 MiB: got %v, want MaxBytesError", err)
	}
}
