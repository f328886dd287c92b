package server

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// An external authentication server must have a public address, so that a tenant cannot reach internal ones.
// The first result is whether the address is allowed. The second is whether it counts as the ingress itself if it is
// one of the cluster's own. The check is a pure function, so this test connects to nothing. The ingress has only the
// ports 80 and 443, and no loopback or link-local address. The second argument of checkExternal marks the address as
// the cluster's own.
func TestWhichExternalAddressesAreAllowed(t *testing.T) {
	for address, want := range map[string][2]bool{
		"203.0.113.7:8443":      {true, false},
		"[2001:db8::7]:443":     {true, true},
		"192.168.1.5:443":       {false, true},
		"10.244.1.7:4180":       {false, false},
		"100.64.3.3:80":         {false, true},
		"[fd00::7]:8080":        {false, false},
		"127.0.0.1:80":          {false, false},
		"[::ffff:127.0.0.1]:80": {false, false},
		"0.0.0.0:80":            {false, false},
		"169.254.0.1:80":        {false, false},
	} {
		to := netip.MustParseAddrPort(address)
		if got := [2]bool{checkExternal(to, false) == nil, checkExternal(to, true) == errOwnIngress}; got != want {
			t.Errorf("%s: got %v, want %v", address, got, want)
		}
	}
}

// refuseAndAdmit follows the response to each request with a surplus one.
func refuseAndAdmit(conn net.Conn) {
	for requests := bufio.NewReader(conn); ; {
		if _, err := http.ReadRequest(requests); err != nil {
			return
		}
		fmt.Fprint(conn, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n")
	}
}

// If the second request read the surplus 204 from the reused connection, its client would count as authenticated.
func TestAnExternalServersSurplusResponseAdmitsNoOtherClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A tenant holds one namespace's connection pool, which both requests use.
		s, owner := New(Config{}), new(tenant)
		s.dialExternal = func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			t.Cleanup(func() { far.Close() })
			go refuseAndAdmit(far)
			return near, nil
		}
		// The first request pauses the transport after it has offered the connection for reuse.
		r, resume := httptest.NewRequest(http.MethodGet, "http://login.invalid/", nil), make(chan struct{})
		first := r.WithContext(httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{PutIdleConn: func(error) { <-resume }}))
		// false selects the pool that verifies TLS certificates.
		go func() { _, _ = owner.externalTransport(s, false).RoundTrip(first) }()
		synctest.Wait()

		auth, response := &forwardAuth{ForwardAuth: &table.ForwardAuth{}}, &recorder{header: http.Header{}}
		second := &exchange{memory: new(holding), listener: &listener{server: s}, w: response, r: r, routing: routing{rule: adHocRule()}}
		go auth.sendExternal(owner, second)
		synctest.Wait()
		close(resume)
		if synctest.Wait(); response.status != http.StatusUnauthorized {
			t.Errorf("the second request got the status %d and the error %v, want 401", response.status, second.err)
		}
	})
}
