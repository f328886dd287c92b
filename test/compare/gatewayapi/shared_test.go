//go:build integration

package gatewayapi_test

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// site's backend responds with JSON that includes its POD_NAME. The HTTPS listener's Secret is in another namespace, so
// it needs the ReferenceGrant below.
const site = `apiVersion: v1
kind: Pod
metadata: {name: shop, labels: {app: shop}}
spec:
  containers:
  - {name: c, image: "registry.k8s.io/gateway-api/echo-basic:v1.5.1", env: [{name: POD_NAME, value: shop}]}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 3000}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: troupe
  listeners:
  - {name: http, protocol: HTTP, port: 80, hostname: shop.example.org}
  - {name: https, protocol: HTTPS, port: 443, hostname: shop.example.org, tls: {certificateRefs: [{namespace: other, name: shop}]}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: web}]
  rules: [{backendRefs: [{name: shop, port: 80}]}]
`

const grant = `apiVersion: gateway.networking.k8s.io/v1
kind: ReferenceGrant
metadata: {namespace: other, name: shop}
spec:
  from: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: default}]
  to: [{group: "", kind: Secret, name: shop}]
`

const rival = `apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {namespace: other, name: rival}
spec:
  gatewayClassName: troupe
  listeners: [{name: http, protocol: HTTP, port: 80, hostname: "*.example.org"}]
`

// TestWithoutAPool follows a Gateway that shares the nodes' addresses with an Ingress, which the
// conformance suite cannot test.
func TestWithoutAPool(t *testing.T) {
	// startCluster (conformance_test.go) runs a server and a worker node, here without an address pool for Gateways.
	// The client is a third host on their network. "troupe why" explains the state of an object.
	c := startCluster(t)
	server, worker, client := c.Hosts[0], c.Hosts[1], c.Host("client")
	const served, shopPod = "https://shop.example.org/", `"pod": "shop"`
	chain, key, err := cert.GenerateSelfSignedCertKey("shop.example.org", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	encode := base64.StdEncoding.EncodeToString
	server.Troupe("create", "namespace", "other")
	server.TroupeIn(fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {namespace: other, name: shop}, data: {tls.crt: %s, tls.key: %s}}", encode(chain), encode(key)), "apply", "-f", "-")
	server.TroupeIn(site, "apply", "-f", "-")
	for _, node := range c.Hosts {
		awaitPage(t, client, node, "http://shop.example.org/", shopPod)
	}
	awaitOutput(t, server, "create a ReferenceGrant", "why", "gateway", "web")
	awaitOutput(t, server, "create a ReferenceGrant", "why")

	server.TroupeIn(grant, "apply", "-f", "-")
	awaitPage(t, client, worker, served, "certificate for [shop.example.org]", shopPod)
	awaitOutput(t, server, "is served by 1 Gateway", "why", "httproute", "shop")
	awaitOutput(t, server, fmt.Sprintf("%s %s", server.Addr, worker.Addr), "get", "gateway", "web", "-o", "jsonpath={.status.addresses[*].value}")

	// An Ingress can share the port, but no other namespace can take the Gateway's hostname.
	server.Troupe("create", "ingress", "blog", "--rule=blog.example.org/*=shop:80")
	awaitPage(t, client, worker, "http://blog.example.org/", shopPod)
	if _, refusal, code := server.TryTroupe("", "create", "ingress", "thief", "-n", "other", "--rule=shop.example.org/*=shop:80"); code == 0 || !strings.Contains(refusal, "a hostname of a Gateway in another namespace") {
		t.Errorf("an Ingress for the Gateway's hostname: exit code %d: %s", code, refusal)
	}
	server.TroupeIn(rival, "apply", "-f", "-")
	awaitOutput(t, server, "overlaps with that of the listener http of the Gateway default/web", "why", "gateway", "rival", "-n", "other")
	awaitOutput(t, server, "HostnameConflict", "get", "events", "-n", "other")
	awaitPage(t, client, worker, "http://shop.example.org/", shopPod)

	// The proxies read each Gateway from a generated ConfigMap, which not even an administrator may write.
	config := gatewayapi.ConfigKey(api.Key{Namespace: "default", Name: "web"}).Name
	for _, forgery := range [][]string{
		{"patch", "configmap", config, "-p", `{"data": {"summary": "{}"}}`},
		{"delete", "configmap", config},
		{"create", "configmap", gatewayapi.ConfigKey(api.Key{Name: "forged"}).Name},
	} {
		if _, refusal, code := server.TryTroupe("", append(forgery, "-n", "kube-system")...); code == 0 || !strings.Contains(refusal, "generated from a Gateway") {
			t.Errorf("%v: exit code %d: %s", forgery, code, refusal)
		}
	}

	// Without the grant, the proxy falls back to its placeholder certificate.
	server.Troupe("delete", "referencegrant", "shop", "-n", "other")
	awaitPage(t, client, worker, served, "certificate for [ingress.invalid]", "404")

	server.Troupe("delete", "ingress", "blog")
	server.Troupe("delete", "crd", "--all")
	lab.Eventually(t, e2e.Timeout, "nothing is left of the Gateways", func() error {
		configs, proxies := server.Troupe("get", "configmaps", "-n", "kube-system", "-o", "name"), append(server.Processes("troupe-ingress"), worker.Processes("troupe-ingress")...)
		if strings.Contains(configs, "troupe-gateway-") || len(proxies) > 0 {
			return fmt.Errorf("proxies %v, ConfigMaps %s", proxies, configs)
		}
		return nil
	})
}

// awaitPage requests url from a node until the certificate's names, the status and the body contain all the words.
func awaitPage(t *testing.T, from, node *lab.Host, url string, words ...string) {
	t.Helper()
	client := &http.Client{Timeout: e2e.Timeout, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(address)
			return from.Dial(ctx, network, net.JoinHostPort(node.Addr.String(), port))
		},
	}}
	lab.Eventually(t, e2e.Timeout, url+" responds on "+node.Name, func() error {
		response, err := client.Get(url)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		page := fmt.Sprintf("%s\n%s", response.Status, body)
		if response.TLS != nil {
			page += fmt.Sprint("certificate for ", response.TLS.PeerCertificates[0].DNSNames)
		}
		for _, word := range words {
			if !strings.Contains(page, word) {
				return fmt.Errorf("want %q in %s", word, page)
			}
		}
		return err
	})
}

// awaitOutput ignores the exit code, which "troupe why" sets for a problem, and line breaks.
func awaitOutput(t *testing.T, h *lab.Host, want string, args ...string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, strings.Join(args, " ")+" reports "+want, func() error {
		out, stderr, _ := h.TryTroupe("", args...)
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			return fmt.Errorf("%s%s", out, stderr)
		}
		return nil
	})
}
