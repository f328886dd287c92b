//go:build integration

package gatewayapi_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// sleepySite is scaled to zero after one idle second. Its backend responds with JSON that includes its POD_NAME, after
// the time in the query parameter "delay".
const sleepySite = `apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 3000}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop, annotations: {troupe.sh/scale-to-zero-after: 1s}}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers:
      - {name: c, image: "registry.k8s.io/gateway-api/echo-basic:v1.5.1", env: [{name: POD_NAME, value: shop}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: troupe
  listeners: [{name: http, protocol: HTTP, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: web}]
  rules: [{backendRefs: [{name: shop, port: 80}]}]
`

// The idle Deployment "sleeps": it is scaled to zero. A request through any node's Gateway must be held until a
// pod serves it.
func TestAnHTTPRouteWakesADeployment(t *testing.T) {
	// c.Hosts are a server and a worker node (conformance_test.go), and both serve the Gateway. The client is a third
	// host. awaitPage and awaitOutput retry a request or a CLI command until the result contains the given text.
	c := startCluster(t)
	server, client := c.Hosts[0], c.Host("client")
	server.TroupeIn(sleepySite, "apply", "-f", "-")
	web := client.HTTP()
	web.Timeout = e2e.Timeout
	request := func(node *lab.Host, path string) { // without a retry
		t.Helper()
		response, err := web.Get(fmt.Sprintf("http://%s%s", node.Addr, path))
		if err != nil {
			t.Fatalf("a request to %s: %v", node.Name, err)
		}
		defer response.Body.Close()
		if body, err := io.ReadAll(response.Body); err != nil || response.StatusCode != http.StatusOK || !strings.Contains(string(body), `"pod": "shop"`) {
			t.Fatalf("a request to %s: %s, %v: %s", node.Name, response.Status, err, body)
		}
	}
	waitAsleep := func() {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the Deployment sleeps", func() error {
			if out := server.Troupe("get", "deployments,pods"); !strings.Contains(out, "Sleeping") || strings.Contains(out, "pod/") {
				return fmt.Errorf("%s", out)
			}
			return nil
		})
	}
	for _, node := range c.Hosts {
		awaitPage(t, client, node, "http://shop.example.org/", `"pod": "shop"`)
	}
	for _, node := range c.Hosts {
		waitAsleep()
		awaitOutput(t, server, "is served by 1 Gateway", "why", "httproute", "shop")
		request(node, "/")
	}

	t.Log("a request that outlasts the idle period keeps the Deployment awake")
	start := time.Now()
	request(c.Hosts[1], "/?delay=5s")
	if took := time.Since(start); took < 5*time.Second {
		t.Fatalf("the backend ignored the delay: it responded after %s", took)
	}
	waitAsleep()
}
