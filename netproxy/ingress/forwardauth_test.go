package ingress_test

import (
	"cmp"
	"net/http"
	"strconv"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

// With forward authentication, the proxy checks each request with a login server before it passes it to the app.
// site("NAMESPACE/NAME", "HOST/PATH") is an Ingress. expect takes "REQUEST | HEADER => LINE | !TEXT": the response has
// each LINE and no TEXT. Lines that start with "got" show what a backend received. An Ingress leads to the Service web
// of its namespace, with port 80 and target port 8080. The rule "/" has no host, and "default" is a default backend.
// using("sso-login") refers to the Middleware sso/login, and inside makes the client 10.1.1.1.

const (
	signedIn = "GET http://shop/x | Verdict: 202" // a request that the login server accepts
	failed   = signedIn + " => 500 | !got"        // it fails without reaching the app
)

// withLogin adds the Service sso/web, which responds with the status in the header Verdict, or 401.
func withLogin(t *testing.T, objects ...api.Object) *served {
	s := serve(t, append(objects, service("sso/web"), slice("sso/web-1", "10.0.0.9"))...)
	s.run("10.0.0.9", func(w http.ResponseWriter, r *http.Request) {
		status, err := strconv.Atoi(cmp.Or(r.Header.Get("Verdict"), "401"))
		if err != nil || r.ContentLength != 0 {
			panic(http.ErrAbortHandler)
		}
		w.Header()["Set-Cookie"] = []string{"session=1", "other=2"}
		w.Header().Set("Location", "/login")
		w.Header().Set("X-User", "ann")
		w.Header().Set("X-Asked", r.Method+" "+r.RequestURI+" about "+r.Header.Get("X-Original-Method")+" "+r.Header.Get("X-Original-Url"))
		w.WriteHeader(status)
		describe(w, r)
	})
	return s
}

// As in ingress-nginx, the login server's 2xx admits a request, 401 redirects to auth-signin, 403 is passed on, and
// anything else causes a 500. A client cannot supply the auth-response-headers itself. A POST has a body of 4 bytes.
func TestForwardAuthenticationByAnnotation(t *testing.T) {
	s := withLogin(t, annotated(site("a/shop", "shop/"), "auth-url=http://web.sso.svc.cluster.local/check?host=$host",
		"auth-signin=https://login/start", "auth-response-headers=x-user, X-Groups,X-Asked"))
	s.expectProblems("a/shop", "")
	s.expect(
		"GET https://shop/x?a=1&b=2 => 302 | Location: https://login/start?rd=https://shop%2Fx%3Fa%3D1%26b%3D2 | !got",
		"POST http://shop/x | Verdict: 200 | X-Original-Url: /public => got POST shop/x | got Content-Length: 4 | got X-Asked: GET /check?host=shop about POST http://shop/x",
		signedIn+" | X-User: root | X-Groups: root | X_Groups: root | Connection: X-User => got X-User: ann | !root | Set-Cookie: session=1 | Set-Cookie: other=2",
		"GET http://shop/ | Verdict: 403 => 403 | !got",
		"GET http://shop/ | Verdict: 302 => 500",
		"GET http://shop/ | Verdict: crash => 500",
		"GET http://shop/.well-known/acme-challenge/x => 302",
	)
	s.put(slice("sso/web-1"))
	s.expect(failed)
	s.expectProblems("a/shop", "AuthServerUnreachable")
}

// As in Traefik, a refusal is relayed to the client. So the first exchange's "got" lines are those of the login server.
func TestForwardAuthenticationByMiddleware(t *testing.T) {
	s := withLogin(t, annotated(site("a/shop", "shop/"), using("sso-login")),
		middleware("sso/login", "forwardAuth: {address: 'http://web/check', trustForwardHeader: true, authResponseHeadersRegex: '^X-', addAuthCookiesToResponse: [session]}"))
	s.expect(
		"POST http://shop/x?q | Verdict: 303 | X-Forwarded-Uri: /public | X-Forwarded-Host: public => 303 | Location: http://web/login | Set-Cookie: other=2 | "+
			"got X-Forwarded-Method: POST | got X-Forwarded-Host: shop | got X-Forwarded-Uri: /x?q | !public",
		signedIn+" | X-Groups: root => got X-User: ann | got X-Forwarded-For: 127.0.0.1 | !root | Set-Cookie: session=1 | !other=2",
	)
}

func TestAnAuthServerBehindTheSameProxy(t *testing.T) {
	s := withLogin(t, annotated(site("a/shop", "shop/", "/"), "auth-url=https://$host/oauth2/auth", ingressapi.ShareAnnotation+"=sso"))
	s.expect(failed) // the application must not answer for the missing server
	s.expectProblems("a/shop", "AuthServerUnreachable")
	s.put(site("sso/login", "shop/oauth2", "/oauth2"))
	s.expect(failed) // sharing a host does not delegate authentication
	s.expectProblems("a/shop", "AuthServerUnreachable")
	s.put(classTrusting("sso"))
	s.expectProblems("a/shop", "")
	s.expect(signedIn+" => got GET shop/x", "GET http://shop/x => 401",
		"GET http://other/x | Verdict: 200 => 500") // any namespace can add a rule without a host
}

func TestAnotherNamespacesLoginHostAtTheIngress(t *testing.T) {
	// The address stands for a name. It is the ingress's own, so the proxy opens no connection to it.
	const host = "203.0.113.7"
	shop, login := annotated(site("a/shop", "shop/", "default"), using("a-login")), site("sso/login", host+"/check", "default")
	shop.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: host}}
	s := withLogin(t, classTrusting("sso"), site("a/all", "/"), shop, login, middleware("a/login", "forwardAuth: {address: 'https://"+host+"/check'}"))
	if u, _ := newWorld(t, shop).plan.Flush(true); len(u.Addresses.Ingress) != 1 {
		t.Fatalf("the ingress has the addresses %v", u.Addresses.Ingress)
	}
	s.expect(signedIn+" => 200", "GET http://shop/"+inside+" => 401 | got X-Forwarded-For: 10.1.1.1 | got X-Forwarded-Host: shop")
	// An authentication request passes no allowlist, and is never served by a default backend or a rule without a host.
	s.put(annotated(login.DeepCopy(), "allowlist-source-range=0.0.0.0/0"))
	s.expect(signedIn + " => 403")
	s.put(site("sso/login", host+"/other", "default"))
	s.expect(failed)
	s.remove(login)
	s.expect(failed)
}

// classTrusting returns an IngressClass that lets the namespaces serve login hosts for other namespaces.
func classTrusting(namespaces string) *networkingv1.IngressClass {
	c := class(ingressapi.Class, ingressapi.Controller)
	c.Annotations = map[string]string{"troupe.sh/sso-namespaces": namespaces}
	return c
}

// Otherwise any namespace could create an Ingress for the login host, and approve requests to another's app.
func TestOnlyNamedNamespacesServeALoginHost(t *testing.T) {
	const host = "203.0.113.7" // the ingress's own address, to which the proxy opens no connection
	for protection, reason := range map[string]string{"auth-url=https://" + host + "/check": "AuthServerUnreachable", using("shared-login"): "InvalidMiddleware"} {
		shop, login := annotated(site("a/shop", "shop/"), protection), site("sso/login", host+"/")
		shop.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: host}}
		s := withLogin(t, shop, login, middleware("shared/login", "forwardAuth: {address: 'https://"+host+"/check'}"))
		s.expect(failed)
		s.expectProblems("a/shop", reason)

		s.put(classTrusting("other, sso"))
		s.expect(signedIn+" => 200", "GET http://shop/x => 401")
		s.expectProblems("a/shop", "")

		s.remove(login)
		s.put(site("b/claim", host+"/"), service("b/web"), slice("b/web-1", "10.0.0.1"))
		s.expect(failed)
		s.expectProblems("a/shop", reason)

		s.put(classTrusting("*"), site("a/open", "open/")) // an invalid value trusts nobody, and closes no other site
		s.expect(failed, "GET http://open/ => 200")
		s.expectProblems("a/open", "InvalidAnnotation")

		// The Ingress's list overrides that of its class. The backend of b/claim responds to every check with 200.
		s.put(classTrusting("sso"), annotated(shop.DeepCopy(), "troupe.sh/sso-namespaces=b"))
		s.expect(signedIn + " => 200")
		s.expectProblems("a/shop", "")
	}
}

// Another namespace's Ingress or Service with the external server's name must not get the authentication requests,
// whose URL can contain a secret.
func TestClaimingAHostDoesNotReplaceAnExternalAuthServer(t *testing.T) {
	s := withLogin(t, policy("a/deny", "policyTypes: [Egress]"), site("sso/impostor", "login.example.invalid/"),
		annotated(site("a/shop", "shop/"), "auth-url=https://login.example.invalid/check"))
	s.expect(failed)
	s.expectProblems("a/shop", "AuthServerUnreachable")

	s.put(annotated(site("a/shop", "shop/"), "auth-url=https://web.sso:80/check")) // a public name that is also a Service's
	s.expectProblems("a/shop", "AuthServerUnreachable")
	// The two backends are those of the two Ingresses.
	if s.flush(); len(s.backends) != 2 {
		t.Errorf("the Service has become the server: %v", s.backends)
	}

	s.put(middleware("a/vendor", "forwardAuth: {address: 'https://login.example.invalid/check?token=secret'}"),
		annotated(site("sso/bait", "login.example.invalid/bait"), using("a-vendor")))
	s.expect("GET http://login.example.invalid/bait => 500 | !secret")
}

// The proxy calls the login server on behalf of the Ingress's namespace, so the policies between a and sso apply.
func TestForwardAuthenticationObeysNetworkPolicies(t *testing.T) {
	labelled := func(o api.Object, name string) api.Object {
		o.SetLabels(map[string]string{"name": name})
		return o
	}
	const in, out = "policyTypes: [Ingress], ", "policyTypes: [Egress], "
	for _, c := range []struct {
		name, spec string
		reaches    bool
	}{
		{"sso/p", in, false},
		{"sso/p", in + "podSelector: {matchLabels: {name: other}}", true},
		{"sso/p", in + "podSelector: {matchLabels: {name: login}}, ingress: [{from: [{podSelector: {}}]}]", false},
		{"sso/p", in + "ingress: [{from: [{namespaceSelector: {matchLabels: {name: kube-system}}}]}]", false},
		{"sso/p", in + "ingress: [{from: [{namespaceSelector: {matchLabels: {name: a}}}], ports: [{port: 8080}]}]", true},
		{"sso/p", in + "ingress: [{ports: [{port: 80}]}]", false},
		{"a/p", out, false},
		{"a/p", out + "podSelector: {matchLabels: {name: other}}", true},
		{"a/p", out + "egress: [{to: [{namespaceSelector: {}, podSelector: {matchLabels: {name: login}}}]}]", true},
		{"a/p", out + "egress: [{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}]}]", false},
	} {
		t.Run(c.spec, func(t *testing.T) {
			s := withLogin(t, annotated(site("a/shop", "shop/"), "auth-url=http://web.sso"), labelled(&corev1.Pod{ObjectMeta: meta("sso/10.0.0.9")}, "login"),
				labelled(&corev1.Namespace{ObjectMeta: meta("/a")}, "a"), labelled(&corev1.Namespace{ObjectMeta: meta("/sso")}, "sso"))
			s.expect(signedIn + " => 200")
			if s.put(policy(c.name, c.spec)); !c.reaches {
				s.expect(failed)
				s.expectProblems("a/shop", "AuthServerUnreachable")
				s.remove(policy(c.name, ""))
			}
			s.expect(signedIn + " => 200")
			s.expectProblems("a/shop", "")
		})
	}
}
