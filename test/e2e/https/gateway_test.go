//go:build integration

package https

import (
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// gatewayCRD has no schema. The tests in test/compare/gatewayapi use the published CRDs.
const gatewayCRD = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[2]s.gateway.networking.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: gateway.networking.k8s.io
  names: {kind: %[1]s, plural: %[2]s}
  scope: %[3]s
  versions:
  - {name: v1, served: true, storage: true, subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`

const gatewaySite = `apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: troupe}
spec: {controllerName: troupe.sh/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: shop, annotations: {cert-manager.io/cluster-issuer: letsencrypt}}
spec:
  gatewayClassName: troupe
  listeners:
  - {name: https, protocol: HTTPS, port: 443, hostname: ` + shop + `, tls: {certificateRefs: [{name: shop}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: shop}]
  rules: [{backendRefs: [{name: web, port: 80}]}]
`

// TestAutomaticHTTPSForAGateway has a worker node answer the challenge, in a cluster without Ingresses. The host
// "outside" runs the client, DNS and the ACME test CA Pebble (https_test.go). waitHTTPS takes the root that must have
// issued the certificate: the cluster's local CA at first, and Pebble's once configure has selected it.
func TestAutomaticHTTPSForAGateway(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t)
	c.Settings = lab.SlowFailureDetection
	c.Start(1, 1) // one server and one worker
	outside, server, worker := startInternet(t, c.Net), c.Hosts[0], c.Hosts[1]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	e2e.DeployWeb(t, server, 1)
	for _, crd := range [][]any{{"GatewayClass", "gatewayclasses", "Cluster"}, {"Gateway", "gateways", "Namespaced"}, {"HTTPRoute", "httproutes", "Namespaced"}} {
		server.TroupeIn(fmt.Sprintf(gatewayCRD, crd...), "apply", "-f", "-")
	}
	server.Troupe("wait", "--for=condition=Established", "crd", "--all", "--timeout="+e2e.Timeout.String())
	server.TroupeIn(gatewaySite, "apply", "-f", "-")
	e2e.WaitOutput(t, server, "Ready", "https", "status")
	outside.waitHTTPS(t, worker.Addr, shop, server.Troupe("https", "ca"))

	t.Log("HTTP-01 waits for a listener on port 80")
	outside.dns.SetAddress(shop, worker.Addr)
	outside.configure(t, server)
	for _, args := range [][]string{{"why", "gateway", "shop"}, {"why"}, {"https", "status"}} {
		lab.Eventually(t, e2e.Timeout, fmt.Sprint(args, " reports the cause"), func() error {
			if out, stderr, _ := server.TryTroupe("", args...); !strings.Contains(strings.Join(strings.Fields(out), " "), "no node serves port 80") {
				return fmt.Errorf("%s%s", out, stderr)
			}
			return nil
		})
	}
	server.Troupe("patch", "gateway", "shop", "--type=json", "-p", `[{"op": "add", "path": "/spec/listeners/-", "value": {"name": "http", "protocol": "HTTP", "port": 80}}]`)
	outside.waitHTTPS(t, worker.Addr, shop, outside.pebble.Root)
}
