package ctrd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// refusingHost responds to every request with one status.
type refusingHost struct {
	name string
	user atomic.Value // of the latest request
}

func newRefusingHost(t *testing.T, start func(http.Handler) *httptest.Server, status int) *refusingHost {
	h := &refusingHost{}
	server := start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, _, _ := r.BasicAuth()
		h.user.Store(user)
		w.Header().Set("WWW-Authenticate", `Basic realm="registry"`)
		w.WriteHeader(status)
	}))
	t.Cleanup(server.Close)
	h.name = server.Listener.Addr().String()
	return h
}

// pullFailure returns the error of a pull from a registry with that hosts.toml.
func pullFailure(ctx context.Context, t *testing.T, registry, hostsFile string, auth container.Auth) error {
	r := &Runtime{config: Config{CertsDir: t.TempDir()}}
	dir := filepath.Join(r.config.CertsDir, registry)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "hosts.toml"), []byte(hostsFile), 0o600); err != nil {
		t.Fatal(err)
	}
	hosts, err := r.openHosts(ctx, registry+"/app:1", auth, &meter{})
	if err != nil {
		return err
	}
	defer hosts.close()
	_, _, err = hosts.resolver().Resolve(quiet(ctx), registry+"/app:1")
	return hosts.explain(err)
}

func TestAPullErrorNamesTheHostAndTheRemedy(t *testing.T) {
	t.Parallel()
	plain := newRefusingHost(t, httptest.NewServer, http.StatusNotFound).name
	private := newRefusingHost(t, httptest.NewTLSServer, http.StatusNotFound).name
	broken := newRefusingHost(t, httptest.NewServer, http.StatusBadGateway).name
	for _, c := range []struct{ registry, file, want string }{
		{plain, "\nserver = http://" + plain, "hosts.toml is invalid and ignored: line 2"},
		{plain, `ca = "missing.crt"`, "invalid registry settings in"},
		{plain, `server = "https://` + plain + `"`, `uses plain HTTP: to allow that, set server to "http://` + plain},
		{private, `server = "https://` + private + `"`, "is missing or names another CA"},
		{private, `server = "http://` + private + `"`, `if it uses TLS, set server to "https://` + private},
		{broken, `[host."http://` + plain + `"]`, "mirror " + plain + " does not have the image"},
		{plain, `[host."http://` + broken + `"]`, "mirror " + broken + " responded with 502"},
		{broken, `[host."http://` + plain + `"]`, broken + ": " + container.ErrUnreachable.Error()},
	} {
		if got := pullFailure(t.Context(), t, c.registry, c.file, container.Auth{}).Error(); !strings.Contains(got, c.want) {
			t.Errorf("with %q: got %q, want %q", c.file, got, c.want)
		}
	}
}

func TestAMirrorsRefusalDoesNotHideAMissingTag(t *testing.T) {
	t.Parallel()
	origin := newRefusingHost(t, httptest.NewServer, http.StatusNotFound)
	mirror := newRefusingHost(t, httptest.NewServer, http.StatusUnauthorized)
	err := pullFailure(t.Context(), t, origin.name, `[host."http://`+mirror.name+`"]`, container.Auth{Username: "ann", Password: "a"})
	if !errors.Is(err, container.ErrNotFound) || errors.Is(err, container.ErrDenied) {
		t.Errorf("got %v, want ErrNotFound without ErrDenied", err)
	}
	if !errors.As(err, new(pod.MirrorDeniedError)) {
		t.Errorf("got %v, want a MirrorDeniedError", err)
	}
}

func TestAMirrorGetsItsOwnNodeLogin(t *testing.T) {
	t.Parallel()
	origin := newRefusingHost(t, httptest.NewServer, http.StatusUnauthorized)
	mirror := newRefusingHost(t, httptest.NewServer, http.StatusUnauthorized)
	keys, err := pod.ParseKeyring(fmt.Appendf(nil, `{"auths": {%q: {"username": "robot", "password": "r"}}}`, mirror.name))
	if err != nil {
		t.Fatal(err)
	}
	check := func(ctx context.Context, wantUser, wantError string) {
		t.Helper()
		got := pullFailure(ctx, t, origin.name, `[host."http://`+mirror.name+`"]`, container.Auth{Username: "ann", Password: "a"}).Error()
		if mirror.user.Load() != wantUser || origin.user.Load() != "ann" {
			t.Errorf("the mirror got %q and the registry %q, want %q and ann", mirror.user.Load(), origin.user.Load(), wantUser)
		}
		if !strings.Contains(got, wantError) {
			t.Errorf("got %q, want %q", got, wantError)
		}
	}
	check(pod.WithMirrorLogins(t.Context(), keys), "robot", "refused its login")
	check(pod.WithMirrorLogins(t.Context(), nil), "", `add an entry for "`+mirror.name)
	check(t.Context(), "ann", "refused the credentials")
}

func TestARedirectSelectsNoOtherNodeLogin(t *testing.T) {
	t.Parallel()
	target := newRefusingHost(t, httptest.NewServer, http.StatusUnauthorized)
	registry := httptest.NewServer(http.RedirectHandler("http://"+target.name+"/v2/other/manifests/1", http.StatusTemporaryRedirect))
	defer registry.Close()
	keys, err := pod.ParseKeyring(fmt.Appendf(nil, `{"auths": {"%s/app": {"username": "robot", "password": "r"}}}`, target.name))
	if err != nil {
		t.Fatal(err)
	}
	for _, auth := range []container.Auth{{}, {Username: "ann", Password: "a"}} {
		_ = pullFailure(pod.WithMirrorLogins(t.Context(), keys), t, registry.Listener.Addr().String(), "", auth)
		if got := target.user.Load(); got != auth.Username {
			t.Errorf("the redirect's target got the login %q, want %q", got, auth.Username)
		}
	}
}

func TestAMirrorsEntryNeedsNoDefaultPort(t *testing.T) {
	keys, err := pod.ParseKeyring([]byte(`{"auths": {"cache.test/hub": {"username": "robot", "password": "r"}}}`))
	if err != nil {
		t.Fatal(err)
	}
	h := pullHosts{registry: "registry.test", repository: "app", loginByHost: true, keys: keys}
	for host, want := range map[string]string{"cache.test:443": "robot", "cache.test:5000": ""} {
		if got := h.login(docker.RegistryHost{Host: host, Path: "/v2/hub"}).Username; got != want {
			t.Errorf("%s gets the login %q, want %q", host, got, want)
		}
	}
}
