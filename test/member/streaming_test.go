//go:build integration

package member

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/troupe-sh/troupe/cluster/membership"
)

// Consul publishes a change of ACLs before it commits it. A stream that restarts in between keeps
// the old permissions, and lists nothing. The race is rare, so a proxy simulates its result.
func TestStreamWithOutdatedPermissions(t *testing.T) {
	t.Parallel()
	server := startConsul(t, "")
	target, err := url.Parse(server.url)
	if err != nil {
		t.Fatal(err)
	}
	var streamed atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Header.Get("X-Consul-Query-Backend") != "streaming" {
			return nil
		}
		streamed.Store(true)
		r.Body.Close()
		r.Body, r.ContentLength = io.NopCloser(strings.NewReader("[]")), -1
		r.Header.Del("Content-Length")
		r.Header.Del("Content-Encoding")
		return nil
	}
	front := httptest.NewServer(proxy)
	t.Cleanup(front.Close)

	b := newBench(t, server)
	first := b.setup("a", membership.Server)
	first.Consul = front.URL
	a := b.run(first)
	eventually(t, "a uses the streaming backend", func() error { return yet(streamed.Load()) })
	b.agree("a b", a, b.run(b.setup("b", membership.Server)))
	eventually(t, "a reports no error", a.provider.Err)
}
