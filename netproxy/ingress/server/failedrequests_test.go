package server_test

import (
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// A finding is the proxy's report of a rule that does not work. It lists requests that fail repeatedly or that the
// app's own page (appURL) has caused, but not typos, scanners or logins. Only /app is routed, and the backend responds
// with the status in the query. want is the finding's list, or empty for no finding. Its severity is always Info (0).
// The last two cases fail despite their 200: the backend neither upgrades the connection nor sends CORS headers.
func TestFindingsListFailingRequests(t *testing.T) {
	_, app := backend(t, func(w http.ResponseWriter, r *http.Request) {
		if status, err := strconv.Atoi(r.URL.RawQuery); err == nil {
			w.WriteHeader(status)
		}
	})
	for _, c := range []struct {
		requests, want string
		headers        []string
	}{
		{"GET /a.js,GET /app,GET /a.js", "GET /a.js (404)", nil},
		{"GET /a.js", "GET /a.js (404)", []string{"Referer: " + appURL}},
		{"GET /typo", "", nil},
		{"GET /a,GET /b,GET /c,GET /d", "", nil},
		{"GET /favicon.ico,GET /favicon.ico,GET /app/.env?404,GET /app/.env?404", "", nil},
		{"GET /app/a?404,GET /app/a?404,GET /app", "GET /app/a (404)", nil},
		{"GET /app/a?401,GET /app/a?401,GET /app/a", "", nil},
		{"PUT /app?405,PUT /app?405,GET /app", "PUT /app (405)", nil},
		{"GET /app/a?500,GET /app/a?500,GET /app", "GET /app/a (500)", nil},
		{"GET /app/wp-login.php?200,GET /app/wp-login.php?500", "GET /app/wp-login.php (500)", nil},
		{"GET /app,GET /app/wp-login.php?500,GET /app/wp-login.php?500", "", nil},
		{"GET /app", "WebSocket /app (200)", []string{"Connection: Upgrade", "Upgrade: websocket"}},
		{"OPTIONS /app", "OPTIONS /app (200)", []string{"Access-Control-Request-Method: PUT"}},
	} {
		p, rule := startProxy(t), table.Rule{Match: table.Match{Path: "/app"}}
		p.route(rule, app)
		for request := range strings.SplitSeq(c.requests, ",") {
			method, path, _ := strings.Cut(request, " ")
			p.do(method, "http://shop.test"+path, nil, c.headers...)
		}
		p.route(rule, app) // an update that changes nothing
		if got := p.Findings(t.Context()); len(got) != min(len(c.want), 1) || len(got) == 1 && (got[0].Requests != c.want || got[0].Severity != 0) {
			t.Errorf("%s: got %+v, want %q", c.requests, got, c.want)
		}
		p.route(table.Rule{}, app)
		if got := p.Findings(t.Context()); len(got) > 0 {
			t.Errorf("%s: after a change of the rule: %+v; want no findings", c.requests, got)
		}
	}
}

// With pathType Exact, a page loads but its assets do not. The finding flags that likely cause.
func TestAHostWithOnlyExactRules(t *testing.T) {
	for _, pathType := range []table.PathType{table.PathExact, table.PathPrefix} {
		p := startProxy(t)
		p.route(table.Rule{Match: table.Match{Path: "/app", PathType: pathType}}, echoBackend(t))
		p.get("http://shop.test/a.js", "Referer: "+appURL)
		if got := p.Findings(t.Context()); len(got) != 1 || got[0].OnlyExact != (pathType == table.PathExact) {
			t.Errorf("path type %v: %+v; want one finding, with OnlyExact only for an exact path", pathType, got)
		}
	}
}

// Browsers reject scripts and style sheets with the wrong Content-Type, despite a 200. The backend responds with the
// type in the query. A classic script can be text/plain, but a module (.mjs, or fetched with CORS) cannot. A request
// that accepts text/html is a page load.
func TestFindingsListFilesThatBrowsersRefuse(t *testing.T) {
	_, app := backend(t, func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Content-Type", r.URL.RawQuery) })
	for _, c := range []struct {
		path, want string
		headers    []string
	}{
		{"/a.mjs?application/octet-stream", "GET /a.mjs (200 as application/octet-stream)", nil},
		{"/a.mjs?text/javascript;charset=utf-8", "", nil},
		{"/a.js?text/html", "GET /a.js (200 as text/html)", nil},
		{"/a.js?text/html", "", []string{"Accept: text/html,*/*"}},
		{"/a.js?text/plain", "", nil},
		{"/a.js?text/plain", "GET /a.js (200 as text/plain)", []string{"Sec-Fetch-Dest: script", "Sec-Fetch-Mode: cors"}},
		{"/a.css?text/plain", "GET /a.css (200 as text/plain)", nil},
		{"/a.css?Text/CSS", "", nil},
	} {
		p := startProxy(t)
		p.route(table.Rule{}, app)
		p.get("http://shop.test"+c.path, append(c.headers, "Referer: "+appURL)...)
		if got := p.Findings(t.Context()); len(got) != min(len(c.want), 1) || len(got) == 1 && (got[0].Requests != c.want || got[0].Method != outcome.Asset) {
			t.Errorf("%s %q: got %+v, want %q", c.path, c.headers, got, c.want)
		}
	}
}
