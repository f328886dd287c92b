package server_test

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// p.filter routes every request through filters to a backend, and echoBackend responds with the request that it got.
// In expectText, "!" marks text that must be absent. See fixture_test.go.

// Forwarding headers count only from a trusted proxy. The client is then the last untrusted entry of X-Forwarded-For.
// The test connects from 127.0.0.1. Until that is trusted, its request counts as plain HTTP and is redirected. An entry
// that is not an IP address makes the client 0.0.0.0.
func TestTrustedProxies(t *testing.T) {
	p, web := startProxy(t), echoBackend(t)
	p.route(table.Rule{RequireHTTPS: true}, web)
	const secure = "X-Forwarded-Proto: https"
	expectText(t, p.get("http://a/", secure), "308")

	p.settings.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}
	p.apply(table.Update{Addresses: table.Addresses{TrustedPods: []netip.Addr{netip.MustParseAddr("127.0.0.1")}}})
	for chain, client := range map[string]string{
		"203.0.113.9":                        "203.0.113.9",
		"192.168.0.1, 203.0.113.9, 10.0.0.7": "203.0.113.9", // the client wrote the first entry
		"203.0.113.9:4711":                   "203.0.113.9",
		"[2001:db8::9]:4711":                 "2001:db8::9",
		"192.168.0.1, unknown":               "0.0.0.0",
		"":                                   "127.0.0.1",
	} {
		expectText(t, p.get("http://a/", secure, "X-Forwarded-For: "+chain, "X-Real-Ip: forged"),
			"200 OK", "X-Forwarded-For: "+client+"\n", secure, "X-Forwarded-Port: 443\n", "!forged")
	}
	expectText(t, p.get("https://a/x", "X-Forwarded-Proto: http"), "308", "Location: https://a/x\n")
}

func TestAnExternalAuthServerCannotBeOnLoopback(t *testing.T) {
	p := startProxy(t)
	_, mock := backend(t, func(http.ResponseWriter, *http.Request) { t.Error("the proxy connected to loopback") })
	p.filter(echoBackend(t), table.Filter{ForwardAuth: &table.ForwardAuth{Server: table.AuthServer{Host: mock.Address.String(), External: true}}})
	expectText(t, p.get("http://a/"), "500")
}

// X-Troupe-Auth-Request marks a forward-authentication request from one of the cluster's proxies. Its source address
// must not satisfy an allowlist, and only the namespaces in X-Troupe-Auth-Namespaces can serve it. The header's value
// is LoopID, which identifies the cluster.
func TestAnotherProxysAuthRequestHasNoPrivileges(t *testing.T) {
	p := startProxy(t)
	p.filter(echoBackend(t), table.Filter{Sources: &table.SourceRanges{Allow: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}})
	p.apply(table.Update{LoopID: "id", Hosts: []table.Host{{Name: "a", Rules: []table.Rule{{Route: table.Route{Namespace: "sso", Host: "a"}, Chain: "filters", Status: http.StatusOK}}}}})
	expectText(t, p.get("http://a/"), "200 OK")
	expectText(t, p.get("http://a/", "X-Troupe-Auth-Request: id", "X-Troupe-Auth-Namespaces: a sso"), "403")
	expectText(t, p.get("http://a/", "X-Troupe-Auth-Request: id"), "500")
	expectText(t, p.get("http://login/", "X-Troupe-Auth-Request: id"), "404") // only a catch-all rule matches
}

// A request with both Content-Length and Transfer-Encoding could smuggle another, so its connection must close.
func TestAFilterCannotKeepAnUnsafeConnectionOpen(t *testing.T) {
	p := startProxy(t)
	p.filter(echoBackend(t), table.Filter{Headers: &table.Headers{Response: &table.HeaderModifier{Remove: []string{"Connection"}}}})
	expectText(t, p.raw("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"), "Connection: close")
}

// The backend copies the query into its response headers. A compressed response gets a weak ETag, and page is readable
// only in an uncompressed one.
func TestCompression(t *testing.T) {
	p, page, rest := startProxy(t), strings.Repeat("text ", 1000), make(chan struct{})
	_, web := backend(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Etag", `"1"`)
		for name, values := range r.URL.Query() {
			w.Header()[name] = values
		}
		if fmt.Fprint(w, page); r.URL.Path == "/stream" {
			w.(http.Flusher).Flush()
			<-rest
			fmt.Fprint(w, "end")
		}
	})
	p.filter(web, table.Filter{Compress: &table.Compress{}})
	const accept = "Accept-Encoding: br, gzip;q=0.5"
	for range 40 { // more than a namespace's 32 compressors
		expectText(t, p.get("https://a/", accept), "Content-Encoding: gzip", `Etag: W/"1"`, "Vary: Accept-Encoding", "!"+page)
	}
	expectText(t, p.get("http://a/"), page, "Vary: Accept-Encoding")
	expectText(t, p.get("http://a/", "Accept-Encoding: gzip;q=0"), page)
	for _, query := range []string{"Content-Type=image/png", "Content-Type=text/event-stream", "Content-Encoding=br", "Cache-Control=no-transform"} {
		expectText(t, p.get("http://a/?"+query, accept), page, `Etag: "1"`)
	}

	defer close(rest)
	_, reader := p.connect("GET /stream HTTP/1.1\r\nHost: a\r\n" + accept + "\r\n\r\n")
	response, err := http.ReadResponse(reader, nil)
	if err != nil {
		t.Fatal(err)
	}
	text, err := gzip.NewReader(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	first := make([]byte, len(page))
	if _, err := io.ReadFull(text, first); err != nil || string(first) != page {
		t.Fatalf("the first part does not arrive before the second is written: %v", err)
	}
	rest <- struct{}{}
	if last, err := io.ReadAll(text); err != nil || string(last) != "end" {
		t.Errorf("the last part is %q: %v", last, err)
	}
}
