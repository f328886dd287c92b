//go:build integration && long

package ingress_test

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestPublishedDashboard follows "Publish the dashboard" in docs/operate/dashboard.md.
func TestPublishedDashboard(t *testing.T) {
	t.Parallel()
	t.Run("single node", func(t *testing.T) {
		checkPublishedDashboard(t, e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t)}))
	})
	t.Run("two servers", func(t *testing.T) { checkPublishedDashboard(t, e2e.StartCluster(t, 2, 0).Hosts...) })
}

func checkPublishedDashboard(t *testing.T, servers ...*lab.Host) {
	const base = "https://troupe.example.org"
	h, kubeconfig := servers[0], filepath.Join(t.TempDir(), "ann")
	// The API server serves the dashboard, so the backend is the Service kubernetes. No other API path may be exposed.
	h.Troupe("create", "ingress", "dashboard", "-n", "default", "--rule=troupe.example.org/dashboard*=kubernetes:443,tls", "--annotation=nginx.ingress.kubernetes.io/backend-protocol=HTTPS")
	h.Troupe("create", "rolebinding", "ann", "--clusterrole=view", "--user=ann")
	h.Troupe("credential", "create", "--user=ann", "--group=team", kubeconfig)
	waitFor(t, h, "yes", "auth", "can-i", "list", "pods", "--as=ann")
	// signIn opens a session as the CLI's user: root without flags, or the user of a kubeconfig.
	signIn := func(flags ...string) visitor {
		v := newVisitor(t, h, h, nil)
		v.Jar, _ = cookiejar.New(nil)
		v.wait(t, base+"/dashboard/", "401", "troupe dashboard link "+base+"<")
		link := strings.TrimSpace(h.Troupe(append([]string{"dashboard", "link", base}, flags...)...))
		v.wait(t, link, "200 OK", "Sign in")
		// A sign-in link works only once.
		for _, want := range []int{http.StatusSeeOther, http.StatusBadRequest} {
			response, err := v.PostForm(link, url.Values{"link": {link}})
			if err != nil {
				t.Fatal(err)
			}
			if response.Body.Close(); response.StatusCode != want {
				t.Fatalf("signing in: want %d, got %s", want, response.Status)
			}
		}
		return v
	}
	// Each visitor is an HTTP client with its own session. wait repeats a GET until the response has all the
	// texts.
	root, ann := signIn(), signIn("--kubeconfig", kubeconfig)
	for _, server := range servers {
		root.wait(t, base+"/dashboard/images", "No pushed images", "Signed in as root", "Served by "+server.Name)
	}
	ann.wait(t, base+"/dashboard/ingresses.networking.k8s.io", "Signed in as ann", " requests</small>")
	ann.wait(t, base+"/dashboard/secrets", "403")
	root.wait(t, base+"/dashboard/certificates", "troupe.example.org", `"Expires">in `)
	waitFor(t, h, "is served", "why", "ingress", "dashboard")

	// Every response of the API has the header Audit-Id, and the dashboard's also have a Content-Security-Policy.
	for _, path := range []string{
		"/version", "/api/v1/secrets", "/troupe/dashboard-links", "/dashboard/../version", "/dashboard/%2e%2e/version", "/dashboard/..%2fversion",
		"/dashboard//../version", "/dashboard/..;/version", "/dashboard/%252e%252e/version", "/api/../dashboard/", "/api/%2e%2e/dashboard/", "/api/v1/..%2f..%2fdashboard/",
	} {
		response, err := root.Get(base + path)
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.Header.Get("Audit-Id") != "" && response.Header.Get("Content-Security-Policy") == "" {
			t.Errorf("%s reached the API: %s", path, response.Status)
		}
	}

	h.Kill()
	h.Up()
	root.wait(t, base+"/dashboard/pods", "Signed in as root", "Served by "+h.Name)
	ann.wait(t, base+"/dashboard/pods", "Signed in as ann")
	h.Troupe("credential", "revoke", "--user=ann")
	ann.wait(t, base+"/dashboard/pods", "401", "Sign in")
	if err := root.expect(http.MethodPost, base+"/dashboard/sign-out", "", "303"); err != nil {
		t.Error(err)
	}
	root.wait(t, base+"/dashboard/pods", "401", "Sign in")
}
