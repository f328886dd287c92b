package process_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/process"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// After an upgrade, the old proxy process is retired: it serves only the connections that it has. Their new requests
// must go to the current endpoint, green. Its request in flight to blue must still delay that pod's drain, and keep
// the backend from counting as idle, also after another agent restart. newAgent (process_test.go) simulates an agent
// restart, and table returns one catch-all rule. Their zeros mean no delay in taking the port and no fixed status. The
// proxy reports idle times only for Tracked backends.
func TestARetiredProxyIsDrainedAndFollowsEndpoints(t *testing.T) {
	n := newNode(t)
	arrived, gate := make(chan bool, 1), make(chan struct{})
	serve := func(status int) netip.AddrPort {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/slow" {
				arrived <- true
				<-gate
			}
			w.WriteHeader(status)
		}))
		t.Cleanup(s.Close)
		return netip.MustParseAddrPort(s.Listener.Addr().String())
	}
	blue, green := serve(http.StatusOK), serve(http.StatusAccepted)
	release := sync.OnceFunc(func() { close(gate) })
	defer release()
	route := func(p *process.Proxy, to netip.AddrPort) *process.Proxy {
		t.Helper()
		u := n.table(0)
		u.Hosts[0].Rules[0].Backends = []table.BackendRef{{Name: "web", Weight: 1}}
		u.Backends = map[string]*table.Backend{"web": {Endpoints: []table.Endpoint{{Address: to}}, Tracked: true}}
		if _, err := p.Apply(t.Context(), u); err != nil {
			t.Fatal(err)
		}
		return p
	}
	connect := func() net.Conn {
		conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", n.port))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	request := func(conn net.Conn, path string) { fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: shop\r\n\r\n", path) }
	expect := func(conn net.Conn, status int) {
		t.Helper()
		if response, err := http.ReadResponse(bufio.NewReader(conn), nil); err != nil || response.StatusCode != status {
			t.Fatalf("%+v, %v; want status %d", response, err, status)
		}
	}
	wantInFlight := func(p *process.Proxy, when string) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := p.Drain(ctx, blue.Addr()); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s, the drain ended with %v despite a request in flight", when, err)
		}
		times, err := p.IdleTimes(t.Context())
		if idle, ok := times["web"]; err != nil || !ok || idle != 0 {
			t.Errorf("%s, the idle times are %v (error: %v) despite a request in flight", when, times, err)
		}
	}

	route(n.newAgent(0), blue)
	idle, busy := connect(), connect()
	request(idle, "/")
	expect(idle, http.StatusOK)
	request(busy, "/slow")
	<-arrived

	n.install() // replaces the program, so the next agent starts a new proxy
	upgraded := route(n.newAgent(0), green)
	request(idle, "/")
	expect(idle, http.StatusAccepted)
	wantInFlight(upgraded, "after the upgrade")
	restarted := route(n.newAgent(0), green)
	wantInFlight(restarted, "after a further restart")
	release()
	expect(busy, http.StatusOK)
	if err := restarted.Drain(t.Context(), blue.Addr()); err != nil {
		t.Error(err)
	}
}
