//go:build integration && long

package ingress_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// publicAddress is an address for documentation, which the test gives to a host of its own network.
const publicAddress = "203.0.113.7"

const loginService = `{apiVersion: v1, kind: Service, metadata: {name: login}, spec: {ports: [{port: 4180}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: login, labels: {kubernetes.io/service-name: login}}
addressType: IPv4
ports: [{port: 4180}]
endpoints: [{addresses: [%s]}]
`

// startOAuth2Proxy runs oauth2-proxy with its password form. It never calls its identity provider.
func startOAuth2Proxy(t *testing.T, h *lab.Host) (stop func()) {
	users := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(users, []byte(ann+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const unused = "http://127.0.0.1:4180/unused"
	ctx, cancel := context.WithCancel(t.Context())
	cmd := h.Command(ctx, repositoryFile(t, "bin/oauth2-proxy"), "--http-address=0.0.0.0:4180", "--reverse-proxy", "--set-xauthrequest", "--upstream=static://202",
		"--htpasswd-file="+users, "--email-domain=*", "--cookie-secret=0123456789abcdef", "--cookie-domain=.example.org", "--whitelist-domain=.example.org",
		"--provider=oidc", "--client-id=test", "--client-secret=test", "--skip-oidc-discovery", "--request-logging=false",
		"--oidc-issuer-url="+unused, "--login-url="+unused, "--redeem-url="+unused, "--oidc-jwks-url="+unused)
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		cancel()
		_ = cmd.Wait() // it was killed
	})
	t.Cleanup(stop)
	return stop
}

// TestOAuth2Proxy protects one site for each way in which a URL can name the server. Each site must show the password
// form, accept one shared session, and fail closed without oauth2-proxy. ann is an htpasswd line with the password
// "password" (middleware_test.go). The backend shop echoes each request with its headers.
func TestOAuth2Proxy(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 1) // one server and one worker
	server, worker, outside := c.Hosts[0], c.Hosts[1], e2e.NewHost(t, lab.Options{Switch: c.Net})
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	outside.Exec("ip", "address", "add", publicAddress+"/32", "dev", "lo")
	worker.Exec("ip", "route", "add", publicAddress, "via", outside.Addr.String())
	t.Cleanup(func() {
		worker.Exec("ip", "route", "delete", publicAddress)
		outside.Exec("ip", "address", "delete", publicAddress+"/32", "dev", "lo")
	})
	stop := startOAuth2Proxy(t, outside)
	server.TroupeIn(shop(1)+"---\n"+fmt.Sprintf(loginService, outside.Addr), "apply", "-f", "-")
	server.Troupe("create", "ingress", "login", "--rule=login.example.org/oauth2*=login:4180", "--rule=same.example.org/oauth2*=login:4180")
	defineMiddlewares(t, server)
	applyMiddleware(server, "login", "forwardAuth: {address: 'http://login.default:4180/', authResponseHeaders: [X-Auth-Request-User]}")

	const nginx = "--annotation=nginx.ingress.kubernetes.io/auth-"
	byURL := func(server string) []string {
		return []string{nginx + "url=" + server + "/oauth2/auth", nginx + "signin=https://login.example.org/oauth2/sign_in", nginx + "response-headers=X-Auth-Request-User"}
	}
	sites := map[string][]string{
		"service": byURL("http://login.default.svc.cluster.local:4180"), "same": byURL("https://$host"),
		"sibling": byURL("https://login.example.org"), "public": byURL("http://" + publicAddress + ":4180"),
		"middleware": {"--annotation=" + middlewaresAnnotation + "=default-login@kubernetescrd"},
	}
	browser := newVisitor(t, outside, worker, nil)
	browser.Jar, _ = cookiejar.New(nil) // it never fails
	browser.CheckRedirect = nil
	page := func(site string) string { return "https://" + site + ".example.org/cart?a=1&b=2" }
	for site, annotations := range sites {
		server.Troupe(append([]string{"create", "ingress", site, "--rule=" + site + ".example.org/*=shop:80"}, annotations...)...)
		browser.wait(t, page(site), `name="password"`, strings.ReplaceAll(page(site), "&", "&amp;"))
	}

	response, err := browser.PostForm("https://login.example.org/oauth2/sign_in", url.Values{"username": {"ann"}, "password": {"password"}, "rd": {page("service")}})
	if err != nil {
		t.Fatal(err)
	}
	body, _ := io.ReadAll(response.Body)
	if response.Body.Close(); response.Request.URL.String() != page("service") {
		t.Fatalf("signing in leads to %s: %s", response.Request.URL, body)
	}
	for site := range sites {
		browser.wait(t, page(site), "200 OK", "request: GET /cart", "X-Auth-Request-User: ann")
	}
	stop()
	for site := range sites {
		if err := browser.expect(http.MethodGet, page(site), "", "500 Internal"); err != nil {
			t.Errorf("without the server: %v", err)
		}
	}
}
