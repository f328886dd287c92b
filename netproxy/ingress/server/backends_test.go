package server_test

import (
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// p.route (fixture_test.go) sends all requests to one backend, and p.get returns the response as text. The handler
// describe responds with "got METHOD HOST/PATH".

// The backend sends a second response on an idle connection. If the proxy reused that connection, the next client
// would get it. In expectText, "!" marks text that must be absent.
func TestAStrayResponseReachesNoClient(t *testing.T) {
	p := startProxy(t)
	idle, closed := make(chan struct{}), make(chan error, 1)
	_, web := backend(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/twice" {
			describe(w, r)
			return
		}
		conn, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			defer conn.Close()
			_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nfirst")
			<-idle
			_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nstray")
			_ = conn.SetReadDeadline(time.Now().Add(waitTimeout / 4))
			_, _ = io.Copy(io.Discard, conn) // until the proxy discards the connection
		}
		closed <- err
	})
	p.route(table.Rule{}, web)
	expectText(t, p.get("http://a/twice"), "first")
	close(idle)
	if err := <-closed; err != nil {
		t.Fatal(err)
	}
	expectText(t, p.get("http://a/mine"), "got GET a/mine", "!stray")
}

// A slow backend can send many 1xx responses before the final one.
func TestManyInterimResponses(t *testing.T) {
	p := startProxy(t)
	_, web := backend(t, func(w http.ResponseWriter, r *http.Request) {
		for range 20 {
			w.WriteHeader(http.StatusProcessing)
		}
		describe(w, r)
	})
	p.route(table.Rule{}, web)
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		expectText(t, p.do(method, "http://a/", nil), "200 OK", "got "+method)
	}
}
