package listener

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

// startEcho starts a server that sends its one-letter name, and then echoes.
func startEcho(t *testing.T, name string) net.Listener {
	t.Helper()
	l := must.Get(net.Listen("tcp", "127.0.0.1:0"))(t)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_, _ = io.WriteString(c, name)
				_, _ = io.Copy(c, c)
			}()
		}
	}()
	return l
}

// failoverFixture is a failover port before the servers a and b. Only the test starts probes after the first.
type failoverFixture struct {
	*failover
	t    *testing.T
	a, b net.Listener
	port string
	stop func()
}

func startFailover(t *testing.T) *failoverFixture {
	t.Helper()
	port := must.Get(ListenTCP(t.Context(), netip.AddrPortFrom(local, 0), 100))(t)
	f := &failoverFixture{t: t, a: startEcho(t, "a"), b: startEcho(t, "b"), port: port.Addr().String()}
	f.failover = &failover{
		servers: func() []string { return []string{f.a.Addr().String(), f.b.Addr().String()} },
		probe:   func(context.Context, string) health { return ready }, interval: time.Hour, log: quiet,
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = f.serve(ctx, port) })
	f.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(f.stop)
	must.Eventually(t, 10*time.Second, "the servers are probed", func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return len(f.health) == 2
	})
	return f
}

func (f *failoverFixture) probed(a, b health) {
	f.update(map[string]health{f.a.Addr().String(): a, f.b.Addr().String(): b})
}

func (f *failoverFixture) connect(wantServer string) net.Conn {
	f.t.Helper()
	c := must.Get(net.Dial("tcp", f.port))(f.t)
	f.t.Cleanup(func() { c.Close() })
	must.Succeed(f.t, c.SetDeadline(time.Now().Add(10*time.Second)))
	name := make([]byte, 1)
	if _, err := c.Read(name); err != nil || string(name) != wantServer {
		f.t.Fatalf("reached the server %q (%v), want %s", name, err, wantServer)
	}
	return c
}

func (f *failoverFixture) isOpen(c net.Conn) bool {
	_, _ = io.WriteString(c, "x") // the read fails too
	_, err := c.Read(make([]byte, 1))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		f.t.Fatal("the connection hangs")
	}
	return err == nil
}

func TestFailoverDisconnectsOnlyIfAnotherServerStaysHealthier(t *testing.T) {
	for name, test := range map[string]struct {
		probes   [][2]health // of a and b
		wantOpen bool
		wantNext string
	}{
		"both are ready":                 {[][2]health{{ready, ready}, {ready, ready}}, true, "a"},
		"a hangs":                        {[][2]health{{unreachable, ready}, {unreachable, ready}}, false, "b"},
		"a has lost the leader":          {[][2]health{{notReady, ready}, {notReady, ready}}, false, "b"},
		"a misses single probes":         {[][2]health{{unreachable, ready}, {ready, ready}, {unreachable, ready}}, true, "b"},
		"there is no quorum":             {[][2]health{{notReady, notReady}, {notReady, notReady}}, true, "a"},
		"a hangs and there is no quorum": {[][2]health{{unreachable, notReady}, {unreachable, notReady}}, false, "b"},
		"no probe succeeds":              {[][2]health{{unreachable, unreachable}, {unreachable, unreachable}}, true, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			f := startFailover(t)
			watch := f.connect("a")
			for _, p := range test.probes {
				f.probed(p[0], p[1])
			}
			if open := f.isOpen(watch); open != test.wantOpen {
				t.Errorf("the connection is open: %t, want %t", open, test.wantOpen)
			}
			f.connect(test.wantNext)
		})
	}
}

func TestFailoverSkipsAServerThatDiedAfterItsProbe(t *testing.T) {
	f := startFailover(t)
	f.a.Close()
	c := f.connect("b")
	f.probed(unreachable, ready)
	f.probed(unreachable, ready)
	if !f.isOpen(c) {
		t.Error("the connection to the healthy server was closed")
	}
	f.stop()
	if f.isOpen(c) || len(f.clients) > 0 {
		t.Errorf("a connection outlasts the port; %d are tracked", len(f.clients))
	}
}

func TestProbeTellsReadyFromRespondingServers(t *testing.T) {
	var got []health
	for _, status := range []int{http.StatusOK, http.StatusServiceUnavailable} {
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		transport, address := server.Client().Transport.(*http.Transport), server.Listener.Addr().String()
		got = append(got, probeServer(t.Context(), transport, address))
		server.Close()
		got = append(got, probeServer(t.Context(), transport, address))
	}
	if want := []health{ready, unreachable, notReady, unreachable}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestFailoverReportsATakenPort(t *testing.T) {
	taken := netip.MustParseAddrPort(startEcho(t, "a").Addr().String())
	if err := ServeFailover(t.Context(), taken, nil, nil, quiet); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("got %v, want EADDRINUSE", err)
	}
}
