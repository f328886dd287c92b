package ingress_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/ingressapi"
)

// The expected results are Traefik's, according to its source code.
// " + " separates the specs of the Middlewares m0, m1 and so on. An exchange is "REQUEST | HEADER => LINE | !TEXT":
// the response has each LINE and no TEXT, and "got" lines show what the backend received. open and closed expect 200
// and 503 for /x, and inside makes the client 10.1.1.1. Otherwise the client is 127.0.0.1. A POST has a body of 4
// bytes, and ann is an htpasswd line for ann:password (served_test.go). An invalid or unsupported Middleware closes the
// route.
func TestMiddlewares(t *testing.T) {
	for _, c := range [][]string{ // the specs in order, and exchanges
		{"redirectScheme: {scheme: https}", "GET http://shop/x?q => 302 | Location: https://shop/x?q", "POST http://shop/ => 307", "GET https://shop:443/ => 200", "GET http://shop/ | X-Forwarded-Proto: https => 200"},
		{"redirectScheme: {scheme: https, port: '8443', permanent: true}", "POST https://shop/ => 308 | Location: https://shop:8443/"},
		{"redirectRegex: {regex: '^https://(.*)/.well-known/(card|cal)dav', replacement: 'https://${1}/dav/', permanent: true}", "GET https://shop/.well-known/caldav => 301 | Location: https://shop/dav/", open},
		// Replacing 8,000 matches exceeds Troupe's budget for the regular expressions of one request.
		{"redirectRegex: {regex: '(x*y|x)', replacement: '$1$1'}", "GET http://shop/" + strings.Repeat("x", 8000) + " => 414"},
		{
			// Stripping /app from /app../x would create a ".." segment, so that request gets 400.
			"stripPrefix: {prefixes: [/app, /b/]}", "GET http://shop/app/a%2Fb?q => got GET shop/a%2Fb?q | got X-Forwarded-Prefix: /app",
			"GET http://shop/app => got GET shop/", "GET http://shop/b/c => got GET shop/c", "GET http://shop/app../x => 400", open + " | !Prefix",
		},
		{"stripPrefixRegex: {regex: ['/v[0-9]+']}", "GET http://shop/v12/x => got GET shop/x", "GET http://shop/x/v12 => got GET shop/x/v12"},
		{"stripPrefix: {prefixes: [/a]} + addPrefix: {prefix: /b}", "GET http://shop/a/x => got GET shop/b/x"},
		{"addPrefix: {prefix: /b} + stripPrefix: {prefixes: [/a]}", "GET http://shop/a/x => got GET shop/b/a/x"},
		{"replacePath: {path: /$metadata}", "GET http://shop/x?q => got GET shop/$metadata?q | got X-Replaced-Path: /x"},
		{"replacePathRegex: {regex: '^/a/(.*)', replacement: /b/$1}", "GET http://shop/a/x%2Fy => got GET shop/b/x%2Fy", "GET http://shop//%61/x => got GET shop/b/x"},
		{"headers: {customRequestHeaders: {X-Forwarded-Proto: https}} + redirectScheme: {scheme: https}", open},
		{"ipWhiteList: {sourceRange: [10.0.0.0/8]} + basicAuth: {secret: users}", "GET http://shop/ => 403", "GET http://shop/" + inside + ` => 401 | Www-Authenticate: Basic realm="traefik"`},
		{"ipAllowList: {sourceRange: [10.0.0.0/8, 127.0.0.1], ipStrategy: {depth: 1}, rejectStatusCode: 404}", "GET http://shop/" + inside + " => 200", "GET http://shop/ => 404"},
		{"basicAuth: {secret: users}", "GET http://ann:password@shop/ => got Authorization: Basic YW5uOnBhc3N3b3Jk"},
		{"basicAuth: {secret: typed, removeHeader: true, headerField: X-User}", "GET http://bob:secret@shop/ | X_User: root | Connection: X-User => got X-User: bob | !root | !Authorization"},
		{"rateLimit: {average: 1, period: 1h, burst: 2}", open, open, "GET http://shop/ => 429", "GET http://shop/" + inside + " => 200"},
		{"rateLimit: {average: 1, period: 3600, sourceCriterion: {requestHeaderName: key}}", open, "GET http://shop/" + inside + " => 429", "GET http://shop/ | Key: 2 => 200"},
		{"buffering: {maxRequestBodyBytes: 3, memRequestBodyBytes: 1}", "POST http://shop/ => 413"},
		{"compress: {minResponseBodyBytes: 1}", "GET http://shop/ | Accept-Encoding: gzip => Content-Encoding: gzip"},
		{
			"headers: {customRequestHeaders: {host: b, X-Forwarded-Proto: https, X-Gone: ''}, customResponseHeaders: {server: '', X-New: '1'}}",
			"GET http://shop/ | X-Gone: 1 => got GET b/ | got X-Forwarded-Proto: https | X-New: 1 | !X-Gone | !Server",
		},
		{
			"headers: {stsSeconds: 60, stsIncludeSubdomains: true, frameDeny: true, browserXssFilter: true}", open + " | !Strict | X-Frame-Options: DENY",
			"GET https://shop/ => Strict-Transport-Security: max-age=60; includeSubDomains | X-Xss-Protection: 1; mode=block",
		},
		{"headers: {referrerPolicy: outer} + headers: {referrerPolicy: inner}", open + " | Referrer-Policy: outer"},
		{
			"headers: {accessControlAllowOriginListRegex: ['^https://b'], accessControlAllowMethods: [GET, PUT]}", "OPTIONS http://shop/ => got OPTIONS shop/",
			"OPTIONS http://shop/ | Origin: https://b | Access-Control-Request-Method: PUT => 200 | Access-Control-Allow-Origin: https://b | Access-Control-Allow-Methods: GET,PUT | !got",
		},
		{"addPrefix: {prefix: /b} + chain: {middlewares: [{name: m0}, {name: a-m0@kubernetescrd}]}", "GET http://shop/x => got GET shop/b/b/b/x"},

		{"plugin: {crowdsec: {}}", closed},
		{"digestAuth: {secret: users}", closed},
		{"headers: {allowedHosts: [b]}", closed},
		{"headers: {customRequestHeaders: {'a b': c}}", closed},
		{"compress: {}, basicAuth: {secret: users}", closed},
		{"basicAuth: null", closed},
		{"basicAuth: {secret: missing}", closed},
		{"ipAllowList: {}", closed},
		{"redirectRegex: {regex: '('}", closed},
		{"chain: {middlewares: [{name: m0}]}", closed},
		{"chain: {middlewares: [{name: missing}]}", closed},
	} {
		t.Run(c[0], func(t *testing.T) {
			typed := &corev1.Secret{ObjectMeta: meta("a/typed"), Type: corev1.SecretTypeBasicAuth, Data: map[string][]byte{"username": []byte("bob"), "password": []byte("secret")}}
			s, ids := serve(t, secret("a/users", "any-key", ann), typed), []string{}
			for i, spec := range strings.Split(c[0], " + ") {
				s.put(middleware(fmt.Sprint("a/m", i), spec))
				ids = append(ids, fmt.Sprint("a-m", i))
			}
			s.put(annotated(site("a/shop", "shop/"), using(ids...)))
			s.expect(c[1:]...)
			s.expectProblems("a/shop", map[bool]string{true: "InvalidMiddleware"}[c[1] == closed])
		})
	}
}

// A Middleware is referred to as NAMESPACE-NAME. The route fails closed if that ID is missing or ambiguous, or if the
// Middleware sets a credential that its owner has not shared.
func TestMiddlewaresOfOtherNamespaces(t *testing.T) {
	s := serve(t, annotated(site("a/shop", "shop/"), using("kube-system-edge-v1")))
	s.expect(closed)
	s.put(middleware("kube-system/edge.v1", "headers: {frameDeny: true, customRequestHeaders: {X-Forwarded-Proto: https}}"))
	s.expect(open + " | X-Frame-Options: DENY")

	impostor := middleware("kube/system-edge-v1", "compress: {}")
	s.put(impostor)
	s.expect(closed)
	s.remove(impostor)

	token := middleware("kube-system/edge.v1", "headers: {customRequestHeaders: {Authorization: token}}")
	s.put(token)
	s.expect(closed)
	token.SetAnnotations(map[string]string{ingressapi.ShareHeadersAnnotation: "a"})
	s.put(token)
	s.expect(open + " | got Authorization: token")
	s.remove(token)
	s.expect(closed)
}
