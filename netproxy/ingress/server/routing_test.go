package server_test

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// p.route sends every request to the given endpoints by one rule, and echoBackend responds with "got METHOD HOST/URI"
// and the headers that it received. In expectText, "!" marks text that must be absent. See fixture_test.go.

// namedRule is a rule that redirects to its name, which shows that it matched.
func namedRule(namespace, name string, match table.Match) table.Rule {
	return table.Rule{Route: table.Route{Namespace: namespace, Name: name}, Match: match, Redirect: &table.Redirect{Status: http.StatusFound, URL: "/" + name}}
}

// The first matching rule of the most specific host wins, after the host and path are normalized. A host with an Owner
// falls back only to that namespace's rules. want is the rule's name, or empty for a 404. "*." matches one label, and
// "**." any number.
func TestMatching(t *testing.T) {
	p := startProxy(t)
	p.apply(table.Update{Hosts: []table.Host{
		{Name: "shop.example.org", Owner: "shop", Rules: []table.Rule{
			namedRule("shop", "exact", table.Match{PathType: table.PathExact, Path: "/cart"}),
			namedRule("shop", "post", table.Match{Path: "/cart", Method: http.MethodPost}),
			namedRule("shop", "header", table.Match{Path: "/cart", Headers: []table.ValueMatch{{Name: "x-version", Value: "v[23]", Regexp: true}}}),
			namedRule("shop", "query", table.Match{Path: "/cart", Query: []table.ValueMatch{{Name: "beta", Value: "1"}}}),
			namedRule("shop", "pattern", table.Match{PathType: table.PathRegexp, Path: `/cart/\d+$`}),
			namedRule("shop", "prefix", table.Match{Path: "/cart/"}),
			namedRule("shop", "shadowed", table.Match{Path: "/cart/items"}),
		}},
		{Name: "*.example.org", Rules: []table.Rule{namedRule("other", "one-label", table.Match{})}},
		{Name: "**.example.org", Rules: []table.Rule{namedRule("other", "any-labels", table.Match{})}},
		{Rules: []table.Rule{namedRule("shop", "own-hostless", table.Match{Path: "/about"}), namedRule("other", "hostless", table.Match{Path: "/"})}},
	}})
	for _, c := range []struct{ request, header, want string }{
		{"GET shop.example.org/cart", "", "exact"},
		{"GET SHOP.example.org.:80/cart", "", "exact"},
		{"GET shop.example.org/%63art", "", "exact"},
		{"GET shop.example.org/x/../cart", "", "exact"},
		{"GET shop.example.org//cart", "", "exact"},
		{"GET shop.example.org/cart/", "", "prefix"},
		{"GET shop.example.org/cart/items/1", "", "prefix"},
		{"GET shop.example.org/cart/12", "", "pattern"},
		{"POST shop.example.org/cart/a", "", "post"},
		{"GET shop.example.org/cart/a", "X-Version: v2", "header"},
		{"GET shop.example.org/cart/a", "X-Version: v22", "prefix"},
		{"GET shop.example.org/cart/a?beta=1", "", "query"},
		{"GET shop.example.org/about", "", "own-hostless"},
		{"GET shop.example.org/cartoon", "", ""},
		{"GET shop.example.org/Cart", "", ""},
		{"GET blog.example.org/", "", "one-label"},
		{"GET a.blog.example.org/", "", "any-labels"},
		{"GET example.org/", "", "hostless"},
	} {
		t.Run(c.request+" "+c.header, func(t *testing.T) {
			method, url, _ := strings.Cut(c.request, " ")
			want := "Location: /" + c.want + "\n"
			if c.want == "" {
				want = "404 Not Found"
			}
			var headers []string
			if c.header != "" {
				headers = []string{c.header}
			}
			expectText(t, p.do(method, "http://"+url, nil, headers...), want)
		})
	}
}

// A rewrite that would create a ".." segment gets 400, and a path that is too costly to match gets 414. An invalid
// expression, a missing filter chain and an unknown backend cause 503. A rule whose backends have no weight causes 500.
func TestRedirectsAndRewrites(t *testing.T) {
	p, web := startProxy(t), echoBackend(t)
	prefix := table.Match{Path: "/api/"}
	for _, c := range []struct {
		rule      table.Rule
		url, want string
	}{
		{table.Rule{RequireHTTPS: true}, "http://a:80/x%2Fy?q", "308 Permanent Redirect"},
		{table.Rule{RequireHTTPS: true}, "http://a:80/x%2Fy?q", "Location: https://a/x%2Fy?q\n"},
		{table.Rule{RequireHTTPS: true}, "https://a/x%2Fy?q;r", "got GET a/x%2Fy?q;r by"},
		{table.Rule{Redirect: &table.Redirect{Status: 301, URL: "https://b$request_uri"}}, "http://a/x?q", "Location: https://b/x?q\n"},
		{table.Rule{Redirect: &table.Redirect{Status: 302, Host: "b", Port: 8080}}, "https://a/x", "Location: https://b:8080/x\n"},
		{table.Rule{Match: prefix, Redirect: &table.Redirect{Status: 302, Path: &table.PathRewrite{Value: "/v2", Prefix: true}}}, "http://a/api/x", "Location: http://a/v2/x\n"},
		{table.Rule{Match: prefix, Rewrite: &table.Rewrite{Path: &table.PathRewrite{Value: "/", Prefix: true}}}, "http://a/api?q", "got GET a/?q by"},
		{table.Rule{Match: prefix, Rewrite: &table.Rewrite{Host: "b", Path: &table.PathRewrite{Value: "/index"}}}, "http://a/api/x", "got GET b/index by"},
		{
			table.Rule{Match: table.Match{PathType: table.PathRegexp, Path: "/api(/|$)(.*)"}, Rewrite: &table.Rewrite{Path: &table.PathRewrite{Value: "/$2?p=$2"}}},
			"http://a/api/x%3Fy&z?q", "got GET a/x%3Fy&z?p=x%3Fy%26z&q by",
		},
		{table.Rule{Match: table.Match{PathType: table.PathRegexp, Path: "/pub(.*)"}, Rewrite: &table.Rewrite{Path: &table.PathRewrite{Value: "/public/$1"}}}, "http://a/pub../admin", "400"},
		{table.Rule{}, "http://a/admin/%2e%2e/public", "got GET a/public by"},
		{table.Rule{Match: prefix, Rewrite: &table.Rewrite{Path: &table.PathRewrite{Value: "/v2", Prefix: true}}}, "http://a//%61pi/a%2Fb//c", "got GET a/v2/a%2Fb//c by"},
		{table.Rule{Match: table.Match{PathType: table.PathRegexp, Path: "/(?!x)"}}, "http://a/index", "503"},
		{table.Rule{Match: table.Match{PathType: table.PathRegexp, Path: "/(.*a){300}b"}}, "http://a/" + strings.Repeat("a", 8000), "414"},
		{table.Rule{Chain: "missing"}, "http://a/", "503"},
		{table.Rule{Status: 418}, "http://a/", "418"},
		{table.Rule{RequestHeaders: &table.HeaderModifier{Set: map[string]string{"x-a": "1"}}}, "http://a/", "X-A: 1"},
		{table.Rule{ResponseHeaders: &table.HeaderModifier{Add: map[string]string{"x-b": "2"}}}, "http://a/", "X-B: 2"},
		{table.Rule{Backends: []table.BackendRef{{Name: "unknown", Weight: 1}}}, "http://a/", "503"},
		{table.Rule{Backends: []table.BackendRef{{Name: "web"}}}, "http://a/", "500"},
	} {
		p.route(c.rule, web)
		expectText(t, p.get(c.url), c.want)
	}
}

// A backend with a Status responds with that status, which shows which one was chosen.
func TestWeights(t *testing.T) {
	p := startProxy(t)
	p.route(table.Rule{Backends: []table.BackendRef{{Weight: 70, Status: 201}, {Weight: 0, Status: 500}, {Weight: 30, Status: 202}}})
	counts := map[string]int{}
	for range 100 {
		counts[strings.Fields(p.get("http://a/"))[1]]++
	}
	if counts["201"] < 68 || counts["201"] > 72 || counts["201"]+counts["202"] != 100 {
		t.Errorf("statuses: %v; want about 70 times 201, and otherwise 202", counts)
	}
}

func TestClientsCannotSetForwardingHeaders(t *testing.T) {
	p := startProxy(t)
	p.route(table.Rule{}, echoBackend(t))
	got := p.raw("GET / HTTP/1.1\r\nHost: a\r\nConnection: close, X-Forwarded-For, X-Hop\r\nX-Hop: false\r\nX-Forwarded-For: false\r\nX_Forwarded_For: false\r\n" +
		"X-Real-IP: false\r\nForwarded: for=false\r\nX-Forwarded-Proto: false\r\nX-Forwarded-Host: false\r\nX-Kept: yes\r\n\r\n")
	expectText(t, got, "!false", "!User-Agent", "X-Kept: yes", "X-Forwarded-For: 127.0.0.1\n", "X-Real-Ip: 127.0.0.1\n", "X-Forwarded-Proto: http\n", `Forwarded: for=127.0.0.1;host="a";proto=http`)
	expectText(t, p.get("https://a/"), "HTTP/2.0 200", "X-Forwarded-Proto: https\n", "X-Forwarded-Port: 443\n")
	expectText(t, p.raw("GET http://a\";for=b/ HTTP/1.0\r\n\r\n"), "400 Bad Request")
	expectText(t, p.raw("CONNECT a:22 HTTP/1.0\r\n\r\n"), "405")
}

func TestProxyProtocolOnlyFromListedSources(t *testing.T) {
	p, web := startProxy(t), echoBackend(t)
	const header, request = "PROXY TCP4 203.0.113.9 192.0.2.1 4711 80\r\n", "GET / HTTP/1.0\r\n\r\n"
	p.route(table.Rule{}, web)
	expectText(t, p.raw(header+request), "400 Bad Request")
	p.settings.ProxyProtocolFrom = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	p.filter(web, table.Filter{Sources: &table.SourceRanges{Allow: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}})
	expectText(t, p.raw(header+request), "X-Forwarded-For: 203.0.113.9\n")
	expectText(t, p.raw(request), "403 Forbidden")
}

// Deny wins over Allow. admin's hash is that of "password". old has an unsupported DES hash, which must not work as a
// plain-text password. Only a pending ACME challenge bypasses the login.
func TestAccessControl(t *testing.T) {
	p, web := startProxy(t), echoBackend(t)
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	p.filter(web, table.Filter{Sources: &table.SourceRanges{Allow: loopback, Deny: loopback}})
	expectText(t, p.get("http://a/"), "403")

	p.filter(web, table.Filter{BasicAuth: &table.BasicAuth{Realm: "staff", Passwords: "staff"}})
	p.apply(table.Update{Passwords: map[string]*table.Passwords{"staff": new(table.Passwords("admin:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\nold:rqXexS6ZhobKA\n"))}})
	for range 2 { // the second login is remembered
		expectText(t, p.get("http://admin:password@a/"), "200 OK")
	}
	for _, login := range []string{"", "admin:wrong@", "other:password@", "old:rqXexS6ZhobKA@"} {
		expectText(t, p.get("http://"+login+"a/"), "401", `Www-Authenticate: Basic realm="staff"`)
	}

	p.apply(table.Update{Challenges: map[string]string{"token": "token.key"}})
	expectText(t, p.get("http://a/.well-known/acme-challenge/token"), "200 OK", "token.key")
	expectText(t, p.get("http://a/.well-known/acme-challenge/other"), "401")
}

// An unusable certificate is skipped. Without a match, the proxy uses its built-in certificate for ingress.invalid.
func TestCertificateByServerName(t *testing.T) {
	p := startProxy(t)
	certificates := map[string]*table.Certificate{"broken": {}}
	for _, name := range []string{"shop.example.org", "*.example.org"} {
		chain, key, err := cert.GenerateSelfSignedCertKey(name, nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		certificates[name] = &table.Certificate{Chain: chain, Key: key}
	}
	p.apply(table.Update{Certificates: certificates, Hosts: []table.Host{
		{Name: "shop.example.org", Certificates: []string{"broken", "shop.example.org"}}, {Name: "*.example.org", Certificates: []string{"*.example.org"}},
	}})
	check := func(name, want string) {
		t.Helper()
		conn, err := tls.Dial("tcp", p.addresses["443"], &tls.Config{ServerName: name, InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if got := conn.ConnectionState().PeerCertificates[0].DNSNames[0]; got != want {
			t.Errorf("%s got the certificate of %s, want %s", name, got, want)
		}
	}
	check("Shop.example.org", "shop.example.org")
	check("blog.example.org", "*.example.org")
	check("example.org", "ingress.invalid")
	p.apply(table.Update{Certificates: map[string]*table.Certificate{"shop.example.org": nil}})
	check("shop.example.org", "*.example.org")
}

// The first request succeeds, the second matches no rule, and the third gets 503 because the rule has lost its
// endpoint.
func TestStatsAndAccessLog(t *testing.T) {
	p := startProxy(t)
	rule := table.Rule{Route: table.Route{Namespace: "default", Name: "shop"}, Match: table.Match{Path: "/shop"}}
	p.route(rule, echoBackend(t))
	p.get("http://a/shop/quiet")
	p.get("http://a/unknown")
	rule.AccessLog = true
	p.route(rule) // the counters survive the update
	p.get("http://a/shop/logged")

	stats := p.Stats()
	if len(stats.Routes) != 1 || stats.Unmatched != 1 {
		t.Fatalf("unexpected stats %+v", stats)
	}
	if r := stats.Routes[0]; r.Total.Requests() != 2 || r.Total.Errors() != 1 || r.Recent != r.Total || r.Route != rule.Route {
		t.Errorf("unexpected route stats %+v", r)
	}
	must.Eventually(t, waitTimeout, "the request is logged", func() bool { return p.log.String() != "" })
	expectText(t, p.log.String(), "!quiet", `"uri":"/shop/logged"`, `"status":503`, `"client":"127.0.0.1"`, `"name":"shop"`, "no ready endpoint")
}

func BenchmarkUpdateAmong5000Hosts(b *testing.B) {
	p := startProxy(b)
	host := func(i int) table.Host {
		return table.Host{Name: fmt.Sprintf("site%d.example.org", i), Rules: []table.Rule{namedRule("default", "site", table.Match{})}}
	}
	var all table.Update
	for i := range 5000 {
		all.Hosts = append(all.Hosts, host(i))
	}
	p.apply(all)
	for b.Loop() {
		p.apply(table.Update{Hosts: []table.Host{host(0)}})
	}
}
