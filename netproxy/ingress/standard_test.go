package ingress_test

import (
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/ingressnet"
)

// An annotation of kube-system, which only new clusters get, makes the ingress match Traefik. Each test starts as an
// upgraded cluster, whose behaviour must not change, and then adds it. forwardauth_test.go explains expect's notation.

func standardIngress() *corev1.Namespace {
	return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem, Annotations: map[string]string{ingressnet.StandardAnnotation: "true"}}}
}

// The test is a trusted proxy at 127.0.0.1, and forwards a client at 192.0.2.7.
func TestAnAllowListWithoutAStrategyChecksTheTrustedProxy(t *testing.T) {
	const request = "GET http://shop/ | X-Forwarded-For: 192.0.2.7 => "
	for _, c := range []struct{ list, upgraded, standard string }{
		{"sourceRange: [127.0.0.0/8]", "403", "200"},
		{"sourceRange: [192.0.2.0/24]", "200", "403"},
		{"sourceRange: [127.0.0.0/8], ipStrategy: {depth: 1}", "403", "403"},
		{"sourceRange: [192.0.2.0/24], ipStrategy: {depth: 1}", "200", "200"},
	} {
		t.Run(c.list, func(t *testing.T) {
			s := serve(t, annotated(site("a/shop", "shop/"), using("a-list")), middleware("a/list", "ipAllowList: {"+c.list+"}"))
			s.expect(request + c.upgraded)
			s.put(standardIngress())
			s.expect(request + c.standard)
		})
	}
	t.Run("the annotation of ingress-nginx checks the client", func(t *testing.T) {
		serve(t, standardIngress(), annotated(site("a/shop", "shop/"), "allowlist-source-range=127.0.0.0/8")).expect(request + "403")
	})
}

// The body of a 401 shows what the login server got, and that of a 200 what the app got.
func TestOnlyTheAuthServerGetsProxyAuthorization(t *testing.T) {
	const request = "GET http://shop/ | Proxy-Authorization: secret"
	s := withLogin(t, annotated(site("a/shop", "shop/"), using("sso-login")), middleware("sso/login", "forwardAuth: {address: 'http://web'}"))
	s.expect(request + " => 401 | !secret")
	s.put(standardIngress())
	s.expect(request+" => 401 | got Proxy-Authorization: secret", request+" | Verdict: 200 => 200 | !secret")

	s.put(annotated(site("a/shop", "shop/"), using("a-strip", "sso-login")), middleware("a/strip", "headers: {customRequestHeaders: {proxy-authorization: ''}}"))
	s.expect(request + " => 401 | !secret")
	s.put(annotated(site("a/shop", "shop/"), using("sso-login")), middleware("sso/login", "forwardAuth: {address: 'http://web', authRequestHeaders: [Cookie]}"))
	s.expect(request + " => 401 | !secret")
}

func TestTheClientGetsTheAuthServersProxyChallenge(t *testing.T) {
	s := withLogin(t, annotated(site("a/shop", "shop/"), using("sso-login")), middleware("sso/login", "forwardAuth: {address: 'http://web'}"))
	s.run("10.0.0.9", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Proxy-Authenticate", "Basic")
		w.WriteHeader(http.StatusProxyAuthRequired)
	})
	s.expect("GET http://shop/ => 407 | Proxy-Authenticate: Basic")
}

func TestTheAuthServerGetsTheURLOnlyInTheDocumentedHeaders(t *testing.T) {
	const exchange = "GET http://shop/x | X-Original-Uri: /public => got X-Forwarded-Uri: /x | got X-Original-Url: http://shop/x"
	s := withLogin(t, annotated(site("a/shop", "shop/"), using("sso-login")), middleware("sso/login", "forwardAuth: {address: 'http://web'}"))
	s.expect(exchange + " | got X-Original-Uri: /x")
	s.put(standardIngress())
	s.expect(exchange + " | !X-Original-Uri")
}

// The proxy's node has 192.0.2.1. "?" marks an address outside the pod network, and "<" precedes the source.
func TestABackendOnTheProxysHostSeesThePodRange(t *testing.T) {
	node := dualStackNode("n1", clusternet.Node{})
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}
	w := newWorld(t, node, site("a/site", "a.test/"), service("a/web"), slice("a/web", "192.0.2.1", "192.0.2.2"))
	w.expectAddresses("192.0.2.1? 192.0.2.2?")
	w.put(standardIngress())
	w.expectAddresses("192.0.2.1?<10.244.0.1 192.0.2.2?")
}
