package kubectl

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/envtest"
)

func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }

// The test's server echoes the request path. api and www are the flags --api-prefix and --www-prefix. As in
// "kubectl proxy", the API prefix is stripped unless it starts with /api. If both prefixes are equal, the API wins.
func TestProxyPutsTheAPIAndFilesUnderTheirPrefixes(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "f"), []byte("a file"), 0o600); err != nil {
		t.Fatal(err)
	}
	a := &connection.Agent{Socket: filepath.Join(dir, "s")}
	l, err := net.Listen("unix", a.Socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, "the API at "+r.URL.Path) })}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	for _, c := range []struct{ api, www, path, want string }{
		{"/", "/static/", "/api/v1", "the API at /api/v1"},
		{"/", "/static/", "/static/f", "a file"},
		{"/", "/static/", "/static", "the API at /static"},
		{"/", "/", "/f", "the API at /f"},
		{"/api", "/", "/api/v1", "the API at /api/v1"},
		{"/api", "/", "/f", "a file"},
		{"/custom", "/static/", "/custom/api/v1", "the API at /api/v1"},
		{"/custom/", "/static/", "/api/v1", "404 page not found\n"},
		{"/custom/", "/custom/f/", "/custom/f/f", "a file"},
	} {
		flags := map[string]string{
			"api-prefix": c.api, "www-prefix": c.www, "www": dir,
			"accept-paths": "^.*", "reject-paths": "^$", "accept-hosts": "^localhost$", "reject-methods": "^$",
		}
		h, err := ProxyHandler(a, func(name string) string { return flags[name] })
		if err != nil {
			t.Fatal(err)
		}
		r := httptest.NewRequest(http.MethodGet, c.path, nil)
		r.Host = "localhost:8001"
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		if got := w.Body.String(); got != c.want {
			t.Errorf("API at %s, files at %s: %s is %q, want %q", c.api, c.www, c.path, got, c.want)
		}
		r.Host = "attacker.test"
		w = httptest.NewRecorder()
		if h.ServeHTTP(w, r); c.want != "a file" && w.Code == http.StatusOK {
			t.Errorf("%s was served despite a Host header that is not accepted", c.path)
		}
	}
}
