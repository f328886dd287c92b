//go:build integration && long

package ingress_test

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// lockableApp is a web server whose page /cgi-bin/cart hangs while /tmp/lock exists.
const lockableApp = `mkdir -p /tmp/w/cgi-bin; cat >/tmp/w/cgi-bin/cart <<X
#!/bin/sh
while [ -e /tmp/lock ]; do echo waiting for the lock >&2; sleep 1; done; printf "Status: 200 OK\r\n\r\n"
X
chmod +x /tmp/w/cgi-bin/cart; DB_PASSWORD=hunter2 exec httpd -f -p 8080 -h /tmp/w`

// The diagnostic command "troupe why" must report requests that have neither finished nor timed out. Its --evidence
// adds details, with passwords masked. v is an HTTP client of the node's ingress, and waitFor waits for a text in a
// troupe command's output (fixture_test.go).
func TestWhyReportsRequestsThatStillHang(t *testing.T) {
	t.Parallel()
	h := e2e.StartCluster(t, 1, 0).Hosts[0] // one server and no workers
	h.LoadImages("busybox")
	h.Troupe("create", "deployment", "shop", "--image=busybox:1.28", "--", "sh", "-c", lockableApp)
	h.Troupe("expose", "deployment", "shop", "--port=80", "--target-port=8080")
	h.Troupe("create", "ingress", "shop", "--rule="+shopHost+"/*=shop:80", "--annotation=nginx.ingress.kubernetes.io/proxy-read-timeout=3600")
	const page = "http://" + shopHost + "/cgi-bin/cart"
	v := newVisitor(t, h, h, nil)
	v.wait(t, page, "200 OK")

	h.Troupe("exec", "deployment/shop", "--", "touch", "/tmp/lock")
	var visits sync.WaitGroup
	defer visits.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	// A rule counts as hanging once at least three requests, and 60% of all, have had no response for 20 s.
	for range 3 {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, page, nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Accept", "text/html")
		visits.Go(func() {
			if response, err := v.Transport.RoundTrip(request); err == nil {
				response.Body.Close()
			}
		})
	}
	waitFor(t, h, "SEVERITY_ERROR", "why", "ingress", "shop", "-o", "json")
	if first, _, _ := strings.Cut(h.Troupe("why", "ingress", "shop"), "\n"); !strings.Contains(first, "does not respond") {
		t.Errorf("the first line lacks the cause: %s", first)
	}

	t.Log("the evidence has the requests, the spec, the listener, the files and the log")
	for _, want := range []string{"GET /cgi-bin/cart (no response)", "DB_PASSWORD=<masked-1>", "listens on TCP", "wrote outside its volumes", "] waiting for the lock"} {
		waitFor(t, h, want, "why", "ingress", "shop", "--evidence")
	}

	t.Log("the problem ends with the first responses")
	h.Troupe("exec", "deployment/shop", "--", "rm", "/tmp/lock")
	waitFor(t, h, "ingress shop: OK", "why", "ingress", "shop", "--evidence")
}
