//go:build integration

package proxydiff

import (
	"strings"
	"testing"
	"time"
)

// timeout bounds what must happen, on a busy host. It is below the timeouts of both proxies.
const timeout = 30 * time.Second

// exchange is a test case.
type exchange struct {
	name string
	// request is sent on a new connection. The default is a GET of "/".
	request string
	// script replaces request for a client that takes several steps.
	script func(*client)
	// replies are the backend's reactions, in the order of requests. Further requests get status 204.
	replies []reply

	http2      bool // the client speaks h2c
	unbuffered bool // nginx runs as with the annotation proxy-request-buffering: "off"
	forwarding bool // the result includes the forwarding headers

	// why explains an accepted difference, and troupe is then Troupe's result.
	why, troupe string
}

// compare runs each exchange through nginx and through Troupe's ingress proxy, and fails on an unexplained difference.
func compare(t *testing.T, exchanges []exchange) {
	t.Parallel()
	for _, x := range exchanges {
		t.Run(x.name, func(t *testing.T) {
			t.Parallel()
			nginx, troupe := x.run(t, startNginx), x.run(t, startTroupe)
			t.Logf("\nnginx:  %s\ntroupe: %s", nginx, troupe)
			switch {
			case (x.why == "") != (x.troupe == ""):
				t.Error("set both why and troupe, or neither")
			case x.why == "" && troupe != nginx:
				t.Error("the results differ: fix the proxy, or set why and troupe")
			case x.why != "" && troupe == nginx:
				t.Error("the results are equal: remove why and troupe")
			case x.why != "" && troupe != x.troupe:
				t.Errorf("\nwant:   %s\nbecause %s", x.troupe, x.why)
			}
		})
	}
}

// run performs x with a new proxy and a new backend. The result has the form
// "what the backend received => what the client received".
func (x exchange) run(t *testing.T, start startProxy) string {
	b := startBackend(t, x)
	c := &client{t: t, backend: b, proxy: start(t, x, b.address())}
	defer c.close()
	switch {
	case x.script != nil:
		x.script(c)
	case x.request != "":
		c.do(x.request)
	default:
		c.do(get("/"))
	}
	return strings.TrimSpace(strings.Join(b.requests(), "; ") + " => " + strings.Join(c.received, "; "))
}
