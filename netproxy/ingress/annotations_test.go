package ingress_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// serve (served_test.go) runs the real proxy for some objects, and site("NAMESPACE/NAME", "HOST/PATH") is an Ingress.
// An annotation without a prefix is ingress-nginx's. An exchange is "REQUEST | HEADER => LINE | !TEXT": the response
// has each LINE and no TEXT. Lines that start with "got" show what the backend received. Every Ingress leads to the
// Service web, with port 80, target port 8080 and the endpoint 10.0.0.1. The proxy trusts X-Forwarded-For, and a POST
// has a body of 4 bytes. ann is an htpasswd line for ann:password, and secret takes a name, a key and a value.

const (
	router  = ingressapi.TraefikPrefix + "router."
	open    = "GET http://shop/x => 200"        // the route is served
	closed  = "GET http://shop/x => 503"        // the route fails closed
	inside  = " | X-Forwarded-For: 10.1.1.1"    // a client in 10.0.0.0/8
	outside = " | X-Forwarded-For: 203.0.113.9" // a client on the Internet
)

// The expected results are those of ingress-nginx and Traefik, according to their source code.
// An unusable annotation that may protect a route closes it, so that nothing is exposed by mistake.
func TestAnnotations(t *testing.T) {
	for _, c := range [][]string{ // the path, the annotations, the problems, and exchanges
		{"/", "force-ssl-redirect=true", "", "GET http://shop/a%2Fb?q => 308 | Location: https://shop/a%2Fb?q"},
		{"/", "permanent-redirect=https://b$request_uri permanent-redirect-code=308", "", "GET http://shop/x?q => 308 | Location: https://b/x?q"},
		{"/", "temporal-redirect=$scheme://www.$host/", "", "GET https://shop/x => 302 | Location: https://www.shop/"},
		{"/x", "app-root=/app", "", "GET http://shop/ => 302 | Location: /app", open},
		// A target that equals the path has no effect. Any other makes the path a case-insensitive regular expression,
		// and replaces the whole request path. A final "?" drops the original query.
		{"/", "rewrite-target=/", "", "GET http://shop/static/app.js => got GET shop/static/app.js"},
		{"/x", "rewrite-target=/x", "", "GET http://shop/x/y => got GET shop/x/y", "GET http://shop/xy => 404"},
		{"/x", "rewrite-target=/", "", "GET http://shop/Xy/z?q => got GET shop/?q"},
		{"/x(/|$)(.*)", "rewrite-target=/$2 upstream-vhost=b x-forwarded-prefix=/x", "", "GET http://shop/x/a%20b(1)?q => got GET b/a%20b(1)?q | got X-Forwarded-Prefix: /x"},
		{"/x/(.*)", "rewrite-target=/p?id=$1?", "", "GET http://shop/x/7?q => got GET shop/p?id=7"},
		{"/(.*)", "rewrite-target=https://b/$1", "", "GET http://shop/x?q => 302 | Location: https://b/x?q"},
		{"/", "upstream-vhost=$host proxy-buffer-size=16k canary=false", "", "GET http://shop/ => got GET shop/"},
		{"/", "proxy-body-size=3", "", "POST http://shop/ => 413"},
		{"/", "whitelist-source-range=10.0.0.0/8,192.0.2.1", "", "GET http://shop/" + inside + " => 200", "GET http://shop/" + outside + " => 403"},
		{"/", "denylist-source-range=10.0.0.0/8", "", "GET http://shop/" + inside + " => 403", open},
		{"/", "auth-type=basic auth-secret=a/users", "", "GET http://shop/ => 401", "GET http://ann:password@shop/ => 200 | !Authorization"},
		// The Secret "map" has ann's hash and bob's plain-text password, which is invalid.
		{"/", "auth-type=basic auth-secret=map auth-secret-type=auth-map", "InvalidSecret", "GET http://ann:password@shop/ => 200", "GET http://bob:plain@shop/ => 401"},
		{
			"/", "auth-type=basic auth-secret=users satisfy=any allowlist-source-range=10.0.0.0/8", "",
			"GET http://shop/" + inside + " => 200", "GET http://shop/ => 401", "GET http://ann:password@shop/ => 200",
		},
		{
			// As in nginx, a burst of 1 is in addition to the first request, so the third request is refused.
			"/", "limit-rpm=1 limit-burst-multiplier=1 limit-whitelist=10.0.0.0/8", "", open, open, closed + " | Retry-After: 60", "GET http://shop/" + outside + " => 200",
			"GET http://shop/" + inside + " => 200", "GET http://shop/" + inside + " => 200", "GET http://shop/" + inside + " => 200",
		},
		{
			"/", "enable-cors=true auth-type=basic auth-secret=users", "",
			"OPTIONS http://shop/ => 204 | Access-Control-Allow-Origin: * | Access-Control-Max-Age: 1728000", "GET http://shop/ => 401 | Access-Control-Allow-Origin: *",
		},
		{
			"/", "enable-cors=true cors-allow-origin=https://*.b.org,https://c.org cors-allow-credentials=false", "",
			"GET http://shop/ | Origin: https://x.b.org => Access-Control-Allow-Origin: https://x.b.org | Vary: Origin | !Credentials",
			"GET http://shop/ | Origin: https://y.x.b.org => !Access-Control", "OPTIONS http://shop/ | Origin: https://c.org.example => 200 | !Access-Control",
		},
		{"/", "enable-cors=true cors-allow-origin=https://c.org/", "InvalidAnnotation", "GET http://shop/ | Origin: https://b.org => !Access-Control"},
		{"/", "troupe.sh/hsts=max-age=60", "", "GET https://shop/ => Strict-Transport-Security: max-age=60", open + " | !Strict"},
		{"/", "troupe.sh/compress=true", "", "GET http://shop/" + strings.Repeat("x", 1024) + " | Accept-Encoding: gzip => Content-Encoding: gzip"},

		// The entry point web is HTTP, and websecure is HTTPS. A route with neither may be private, and fails closed.
		{"/", router + "entrypoints=web,websecure,other", "", open, "GET https://shop/ => 200"},
		{"/", router + "entrypoints=websecure ssl-redirect=false", "", "GET http://shop/ => 308", "GET https://shop/ => 200"},
		{"/", router + "tls=true", "", "GET http://shop/ => 308"},
		{"/", router + "tls.certresolver=acme", "", "GET http://shop/ => 308"},
		{"/", router + "entrypoints=web", "", open, "GET https://shop/ => 404"},
		{"/x", router + "pathmatcher=Path", "", open, "GET http://shop/x/y => 404"},
		{"/[x-z]$", router + "pathMatcher=PathRegexp", "", "GET http://shop/a/y => 200", "GET http://shop/Y => 404"},

		{"/", "cert-manager.io/issuer=x kubernetes.io/tls-acme=true", "", open},
		{"/", "enable-opentelemetry=true", "UnsupportedAnnotation", open},
		{"/", "enable-modsecurity=false", "UnsupportedAnnotation", open},
		{"/", "proxy-body-size=999999999999999999g", "InvalidAnnotation", open},
		{"/", "rewrite-target=/$host", "InvalidAnnotation", open},
		// Without use-regex, a path is literal. With access control, a path that looks like an expression fails closed,
		// and /x is a string prefix. Without X-Forwarded-For, the client is 127.0.0.1.
		{"/.*", "", "InvalidPath", "GET http://shop/x => 404"},
		{"/.*", "allowlist-source-range=10.0.0.0/8", "InvalidPath", "GET http://shop/x" + inside + " => 503"},
		{"/x", "allowlist-source-range=10.0.0.0/8", "", "GET http://shop/x.php => 403", "GET http://shop/y => 404"},
		{"/", "auth-signin=https://login/", "InvalidAnnotation", closed},
		{"/", "canary=true", "UnsupportedAnnotation", "GET http://shop/x => 404"},
		{`/\Qx`, "use-regex=true allowlist-source-range=10.0.0.0/8", "", "GET http://shop/x => 403"},
		{"/x(?!y)[a-z]*(/|$)", "use-regex=true", "InvalidPath", closed, "GET http://shop/y => 404"},
		{"/", ingressapi.TraefikPrefix + "frontend-entry-points=http,https", "UnsupportedAnnotation", open},
		// ingress-nginx's access control must also hold for HTTPS, so it overrides the entry point.
		{"/", router + "entrypoints=web allowlist-source-range=10.0.0.0/8", "", "GET https://shop/ => 403"},
		// The expression has a size of about 4,000, and the limit is 2,000.
		{"/a{1000}a{1000}", "use-regex=true", "InvalidPath", closed},
		{"/", router + "entrypoints=internal", "InvalidAnnotation", closed},
		{"/", router + "tls.options=a-mtls@kubernetescrd", "UnsupportedAnnotation", closed},
		{"/", router + "middlewares=login@file", "InvalidMiddleware", closed},
		{"/", "configuration-snippet=deny", "UnsupportedAnnotation", closed},
		{"/", "allowlist-source-range=10.0.0.0/33", "InvalidAnnotation", closed},
		{"/", "allowlist-source-range=,", "InvalidAnnotation", closed},
		{"/", "auth-type=digest auth-secret=users", "InvalidAnnotation", closed},
		{"/", "auth-type=basic auth-secret=b/users", "InvalidAnnotation", closed},
		{"/", "auth-type=basic auth-secret=missing", "InvalidSecret", closed},
		{"/", "auth-url=http://login", "ServiceNotFound", closed},
		{"/", "auth-url=http://$http_x_server/", "InvalidAnnotation", closed},
		{"/", "auth-url=", "InvalidAnnotation", closed},
	} {
		t.Run(c[1], func(t *testing.T) {
			ing, byUser := annotated(site("a/shop", "shop"+c[0]), strings.Fields(c[1])...), secret("a/map", "bob", "plain")
			ing.Spec.Rules[0].HTTP.Paths[0].PathType, byUser.Data["ann"] = new(networkingv1.PathTypeImplementationSpecific), []byte(ann[len("ann:"):])
			s := serve(t, secret("a/users", "auth", ann), secret("b/users", "auth", ann), byUser, ing)
			s.expectProblems("a/shop", c[2])
			s.expect(c[3:]...)
		})
	}
}

// A Service port named https implies TLS only for an Ingress with Traefik's annotations.
func TestBackendSettings(t *testing.T) {
	secure := service("a/web")
	secure.Spec.Ports[0].Name = "https"
	h2c := secure.DeepCopy()
	h2c.Annotations = map[string]string{ingressapi.TraefikPrefix + "service.serversscheme": "h2c"}
	for _, c := range []struct {
		service    *corev1.Service
		annotation string
		want       table.Protocol
	}{
		{secure, "ssl-redirect=true", table.HTTP1},
		{secure, "backend-protocol=grpcs", table.H2},
		{secure, router + "tls=true", table.HTTP1TLS},
		{h2c, router + "tls=true", table.H2C},
	} {
		w := newWorld(t, c.service, annotated(site("a/shop", "shop/"), c.annotation, "proxy-body-size=8M", "proxy-read-timeout=600"))
		w.flush()
		if r := w.hosts["shop"].Rules[0]; r.Backends[0].Protocol != c.want || r.MaxBodyBytes != 8<<20 || r.Timeouts.Response != 10*time.Minute {
			t.Errorf("%s: got the rule %+v, want protocol %v, 8 MiB and 10 minutes", c.annotation, r, c.want)
		}
	}
}

// An Ingress can override its class's defaults, as wiki does for ssl-redirect, but cannot widen its source ranges.
func TestAnIngressClassSetsDefaultsAndSourceRanges(t *testing.T) {
	private := func(annotations ...string) *networkingv1.IngressClass {
		c := class("private", ingressapi.Controller)
		c.Annotations = annotated(site(""), annotations...).Annotations
		return c
	}
	const member = "kubernetes.io/ingress.class=private"
	s := serve(t, private(), site("a/public", "public/"), annotated(site("a/shop", "shop/", "tls:shop:"), member),
		annotated(site("a/wiki", "wiki/", "tls:wiki:"), member, "ssl-redirect=true", "allowlist-source-range=0.0.0.0/0"))
	s.expect("GET http://shop/ => 308")
	s.put(private("allowlist-source-range=10.0.0.0/8", "ssl-redirect=false", "troupe.sh/hsts=max-age=60"))
	s.expect("GET http://shop/ => 403", "GET http://shop/"+inside+" => 200", "GET https://shop/"+inside+" => Strict-Transport-Security: max-age=60",
		"GET http://wiki/ => 308", "GET https://wiki/ => 403", "GET https://public/ => 200 | !Strict")
	// Both fail closed: "lan" is not a CIDR, and an IngressClass does not support auth-url.
	for _, annotation := range []string{"allowlist-source-range=lan", "auth-url=http://login"} {
		s.put(private(annotation))
		s.expect("GET https://shop/ => 503")
	}
}

func TestABackendCanNameTheTargetPort(t *testing.T) {
	ing := site("a/shop", "shop/")
	ing.Spec.Rules[0].HTTP.Paths[0].Backend.Service.Port.Number = 8080
	serve(t, ing).expect(open)
}

// Traefik users often have one Ingress for HTTP (the entry point web) and one for HTTPS (websecure) on the same path.
// upstream-vhost shows which Ingress has served a request.
func TestTraefikRoutersOfOneHost(t *testing.T) {
	s := serve(t, middleware("a/https", "redirectScheme: {scheme: https, permanent: true}"),
		annotated(site("a/secure", "shop/", "shop/long/path", "tls:shop:s"), router+"entrypoints=websecure", "upstream-vhost=secure"),
		annotated(site("a/plain", "shop/"), router+"entrypoints=web", using("a-https")),
		annotated(site("a/first", "shop/long"), router+"priority=100", "upstream-vhost=first"))
	s.expect("GET http://shop/ => 301", "GET https://shop/ => 200", "GET https://shop/long/path => got GET first/long/path")
	s.expectProblems("a/plain", "")

	s.put(annotated(site("a/both", "both/", "tls:both:"), router+"entrypoints=web,websecure"))
	s.expect("GET http://both/ => 200")

	const tunnelled = "GET http://shop/ | X-Forwarded-Proto: https"
	s.expect(tunnelled + " => got GET secure/")
	s.remove(site("a/secure"))
	s.expect(tunnelled + " => got GET shop/")
}

func TestPasswordFilesAsPeopleSaveThem(t *testing.T) {
	utf16 := "\xff\xfe" + strings.Join(strings.Split(ann+"\r\n", ""), "\x00") + "\x00"
	for _, file := range []string{"\ufeff" + ann, ann + "\r\n\r\n", "# staff\n  " + ann + " \n", ann + ":a comment", utf16, "#\r" + ann + "\r"} {
		s := serve(t, secret("a/users", "auth", file), annotated(site("a/shop", "shop/"), "auth-type=basic", "auth-secret=users"))
		s.expect("GET http://ann:password@shop/ => 200")
		s.expectProblems("a/shop", "")
		s.put(secret("a/users", "auth", "#"+ann))
		s.expect("GET http://ann:password@shop/ => 401", "GET http://%23ann:password@shop/ => 401")
	}
}

func TestCookieAffinity(t *testing.T) {
	sticky := service("a/web")
	sticky.Annotations = map[string]string{ingressapi.TraefikPrefix + "service.sticky.cookie.name": "route"}
	for _, s := range []*served{
		serve(t, annotated(site("a/shop", "shop/"), "affinity=cookie", "session-cookie-name=route")),
		serve(t, site("a/shop", "shop/"), sticky),
	} {
		for _, address := range []string{"10.0.0.2", "10.0.0.3"} {
			s.run(address, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, address) })
		}
		s.put(slice("a/web-1", "10.0.0.2", "10.0.0.3"))
		first := regexp.MustCompile(`(?s)Set-Cookie: (route=\w+); Path=/.*\n(10\.\S+)`).FindStringSubmatch(s.send("GET http://shop/"))
		if first == nil {
			t.Fatal("the first response sets no cookie")
		}
		request := "GET http://shop/ | Cookie: " + first[1]
		s.expect(slices.Repeat([]string{request + " => !Set-Cookie | " + first[2]}, 4)...)
		if s.put(slice("a/web-1", "10.0.0.1")); !strings.Contains(s.send(request), "Set-Cookie: route=") {
			t.Error("a client whose pod is gone gets no new cookie")
		}
	}
}

// A Secret that the Ingress names always wins. The default certificate replaces the built-in one (ingress.invalid),
// and the automatic Secret tls-HOST of a host that it covers. "tls:HOSTS:SECRET" is a TLS entry of the Ingress.
func TestTheDefaultCertificate(t *testing.T) {
	certificate := func(name, host string) *corev1.Secret {
		chain, key, err := cert.GenerateSelfSignedCertKey(host, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		return &corev1.Secret{ObjectMeta: meta(name), Data: map[string][]byte{corev1.TLSCertKey: chain, corev1.TLSPrivateKeyKey: key}}
	}
	s := serve(t, site("a/shop", "tls:own.a.org:own", "tls:auto.a.org b.org:"),
		certificate("a/own", "own.a.org"), certificate("a/tls-auto.a.org", "auto.a.org"), certificate("a/tls-b.org", "b.org"))
	s.expect("GET https://unknown/ => certificate ingress.invalid")
	wildcard := certificate(table.DefaultCertificate, "*.a.org")
	s.put(wildcard)
	s.expect("GET https://unknown/ => certificate *.a.org", "GET https://auto.a.org/ => certificate *.a.org",
		"GET https://own.a.org/ => certificate own.a.org", "GET https://b.org/ => certificate b.org")
	s.remove(wildcard)
	s.expect("GET https://unknown/ => certificate ingress.invalid", "GET https://auto.a.org/ => certificate auto.a.org")
}

// slice is an EndpointSlice of the namespace's Service web, and "!" marks an unready endpoint. Flush(false) returns
// only the changes to the routing table.
func TestThePodsOfAServiceCanBeTrustedProxies(t *testing.T) {
	w := newWorld(t, site("a/shop", "shop/"), slice("a/web-1", "10.0.0.1"), slice("tunnel/web-1", "10.0.0.2"))
	ranges, services := ingress.ParseTrustedProxies("192.0.2.0/24, tunnel/web")
	w.plan.Trust(services)
	w.flush()
	w.put(slice("tunnel/web-1", "10.0.0.3!"))
	if u, changed := w.plan.Flush(false); !changed || len(ranges) != 1 || !slices.Equal(u.Addresses.TrustedPods, []netip.Addr{netip.MustParseAddr("10.0.0.3")}) {
		t.Errorf("changed %t, ranges %v, pods %v; want a change, one range and the unready pod 10.0.0.3", changed, ranges, u.Addresses.TrustedPods)
	}
}
