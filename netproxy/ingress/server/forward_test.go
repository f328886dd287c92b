package server_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress/server"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// p.route sends every request to the given endpoints, and p.get returns the whole response as text. In expectText, "!"
// marks text that must be absent. Drain waits for the requests to a removed endpoint, so that its pod can stop.
// echoBackend and describe (fixture_test.go) respond with "got METHOD HOST/URI by PROTOCOL with N bytes",
// "from ADDRESS" and the request's headers. p.raw sends bytes, and reads until the proxy closes the connection.

// The test's client uses HTTP/1.1 for the first URL, and HTTP/2 for the second.
var bothProtocols = []string{"http://a/", "https://a/"}

// unsized hides a reader's length, so that a request is chunked.
func unsized(n int) io.Reader { return io.MultiReader(strings.NewReader(strings.Repeat("x", n))) }

func TestConnectionsToBackendsAreReused(t *testing.T) {
	p := startProxy(t)
	s, web := backend(t, describe)
	p.route(table.Rule{}, web)
	source := regexp.MustCompile(`from \S+`)
	first := source.FindString(p.get("http://a/"))
	p.do(http.MethodHead, "http://a/", nil)
	p.route(table.Rule{}, web)
	expectText(t, p.get("http://a/"), first+"\n")

	s.CloseClientConnections()
	expectText(t, p.get("http://a/"), "200 OK", "!"+first+"\n")
}

func TestUploads(t *testing.T) {
	p, web := startProxy(t), echoBackend(t)
	for _, url := range bothProtocols {
		p.route(table.Rule{}, web)
		expectText(t, p.do(http.MethodPost, url, unsized(8<<20)), "with 8388608 bytes")
		expectText(t, p.do(http.MethodPut, url, strings.NewReader("abc"), "Expect: 100-continue"), "with 3 bytes", "!Connection: close")
		expectText(t, p.do(http.MethodDelete, url, nil), "got DELETE")
		p.route(table.Rule{MaxBodyBytes: 10}, web)
		expectText(t, p.do(http.MethodPost, url, unsized(10)), "with 10 bytes")
		expectText(t, p.do(http.MethodPost, url, unsized(11)), "413")
		expectText(t, p.do(http.MethodPost, url, strings.NewReader("more than ten")), "413")
	}
}

// TestStreaming sends each line only after the previous one has come back.
func TestStreaming(t *testing.T) {
	p := startProxy(t)
	_, web := backend(t, func(w http.ResponseWriter, r *http.Request) {
		controller := http.NewResponseController(w)
		_ = controller.EnableFullDuplex()
		w.Header().Set("Trailer", "X-Lines")
		lines := 0
		for scanner := bufio.NewScanner(r.Body); scanner.Scan(); lines++ {
			fmt.Fprintln(w, scanner.Text())
			_ = controller.Flush()
		}
		w.Header().Set("X-Lines", fmt.Sprint(lines))
	})
	p.route(table.Rule{}, web)
	for _, url := range bothProtocols {
		body, send := io.Pipe()
		go fmt.Fprintln(send, "first")
		response, err := p.client.Post(url, "text/plain", body)
		if err != nil {
			t.Fatal(err)
		}
		reader := bufio.NewReader(response.Body)
		first, _ := reader.ReadString('\n')
		fmt.Fprintln(send, "second")
		second, _ := reader.ReadString('\n')
		send.Close()
		_, err = io.Copy(io.Discard, reader)
		response.Body.Close()
		if first+second != "first\nsecond\n" || err != nil || response.Trailer.Get("X-Lines") != "2" {
			t.Errorf("%s: got %q, %q, trailers %v, error %v; want both lines and X-Lines: 2", url, first, second, response.Trailer, err)
		}
	}
}

func TestEventStreamsArriveAndDoNotDelayADrain(t *testing.T) {
	p := startProxy(t)
	ended := make(chan bool, 1)
	_, web := backend(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "data: 1\n\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
		ended <- true
	})
	for _, url := range bothProtocols {
		p.route(table.Rule{}, web)
		response, err := p.client.Get(url)
		if err != nil {
			t.Fatal(err)
		}
		if line, err := bufio.NewReader(response.Body).ReadString('\n'); line != "data: 1\n" {
			t.Errorf("%s: unexpected event line %q, error %v", url, line, err)
		}
		p.route(table.Rule{})
		if err := p.Drain(t.Context(), web.Address.Addr()); err != nil {
			t.Error(err)
		}
		response.Body.Close()
		<-ended // the backend learns that the client has left
	}
}

func TestABodyMayPause(t *testing.T) {
	t.Parallel()
	p := startProxy(t)
	_, web := backend(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "before ")
		w.(http.Flusher).Flush()
		time.Sleep(1500 * time.Millisecond) // as long as the proxy keeps an idle connection
		fmt.Fprint(w, "after")
	})
	p.route(table.Rule{}, web)
	expectText(t, p.get("http://a/"), "before after")
}

func TestNoRequestFailsWhileARouteChangesItsBackend(t *testing.T) {
	p, web := startProxy(t), &table.Backend{Endpoints: []table.Endpoint{echoBackend(t)}}
	switchTo := func(name string) {
		rule := table.Rule{Backends: []table.BackendRef{{Name: name, Weight: 1}}}
		p.apply(table.Update{Reset: true, Hosts: []table.Host{{Rules: []table.Rule{rule}}}, Backends: map[string]*table.Backend{name: web}})
	}
	switchTo("first")
	var done atomic.Bool
	go func() {
		defer done.Store(true)
		for range 150 {
			expectText(t, p.get("http://a/"), "200 OK")
		}
	}()
	for i := 0; !done.Load(); i++ {
		switchTo(fmt.Sprint(i))
	}
}

func TestWebSocket(t *testing.T) {
	p := startProxy(t)
	_, web := backend(t, websocket.Handler(func(c *websocket.Conn) { _, _ = io.Copy(c, c) }).ServeHTTP)
	p.route(table.Rule{}, web)
	config, err := websocket.NewConfig("ws://a/", "http://a/")
	if err != nil {
		t.Fatal(err)
	}
	conn, _ := p.connect("")
	socket, err := websocket.NewClient(config, conn)
	if err != nil {
		t.Fatal(err)
	}
	p.route(table.Rule{}, echoBackend(t)) // an open socket outlives its endpoint's removal
	var reply string
	if err := errors.Join(p.Drain(t.Context(), web.Address.Addr()), websocket.Message.Send(socket, "hello"), websocket.Message.Receive(socket, &reply)); err != nil || reply != "hello" {
		t.Errorf("unexpected WebSocket reply %q, error %v", reply, err)
	}
	expectText(t, p.get("http://a/", "Connection: Upgrade", "Upgrade: h2c"), "200 OK", "!Upgrade")
}

func TestGRPC(t *testing.T) {
	p, rpc, checks := startProxy(t), grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(rpc, checks)
	s := httptest.NewUnstartedServer(nil)
	go func() { _ = rpc.Serve(s.Listener) }()
	defer rpc.Stop()
	p.route(table.Rule{}, endpointOf(s))
	conn, err := grpc.NewClient(p.addresses["80"], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	client := healthpb.NewHealthClient(conn)
	if _, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{}); err != nil {
		t.Error(err)
	}
	if _, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{Service: "unknown"}); status.Code(err) != codes.NotFound {
		t.Errorf("an error of the backend arrives as %v", err)
	}
	stream, err := client.Watch(t.Context(), &healthpb.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"SERVING", "NOT_SERVING"} {
		if update, err := stream.Recv(); update.GetStatus().String() != want {
			t.Fatalf("unexpected gRPC stream update %v, error %v", update, err)
		}
		checks.Shutdown()
	}
}

func TestBackendProtocols(t *testing.T) {
	p := startProxy(t)
	secure := httptest.NewUnstartedServer(http.HandlerFunc(describe))
	secure.EnableHTTP2 = true
	secure.StartTLS()
	defer secure.Close()
	for _, c := range []struct {
		protocol table.Protocol
		endpoint table.Endpoint
		want     string
	}{{table.H2C, echoBackend(t), "by HTTP/2.0"}, {table.HTTP1TLS, endpointOf(secure), "by HTTP/1.1"}, {table.H2, endpointOf(secure), "by HTTP/2.0"}} {
		p.route(table.Rule{Backends: []table.BackendRef{{Name: "web", Weight: 1, Protocol: c.protocol}}}, c.endpoint)
		expectText(t, p.get("http://a/"), c.want)
	}
}

// Any request is retried at another endpoint after a refused connection. Once a backend has received it, a GET is
// retried and a POST is not.
func TestFailingBackends(t *testing.T) {
	p := startProxy(t)
	stopped, refusing := backend(t, describe)
	var calls atomic.Int32
	_, failing := backend(t, func(w http.ResponseWriter, r *http.Request) {
		switch calls.Add(1); r.URL.Path {
		case "/slow":
			<-r.Context().Done()
		case "/truncated":
			fmt.Fprint(w, "part")
			w.(http.Flusher).Flush()
		}
		panic(http.ErrAbortHandler)
	})
	web := echoBackend(t)
	stopped.Close()

	p.route(table.Rule{}, refusing)
	expectText(t, p.get("http://a/"), "502")
	p.route(table.Rule{})
	p.route(table.Rule{}, refusing, web)
	for range 2 {
		expectText(t, p.do(http.MethodPost, "http://a/", unsized(5)), "with 5 bytes")
	}
	p.route(table.Rule{}, failing, web)
	for range 2 {
		expectText(t, p.get("http://a/"), "200 OK")
	}
	// Endpoints take turns, so one of the two POSTs reaches the failing one.
	calls.Store(0)
	expectText(t, p.do(http.MethodPost, "http://a/", nil)+p.do(http.MethodPost, "http://a/", nil), "502", "200 OK")
	if n := calls.Load(); n != 1 {
		t.Errorf("a POST that reached a backend was sent %d times", n)
	}

	p.route(table.Rule{}, failing)
	for _, url := range bothProtocols {
		expectText(t, p.get(url+"truncated"), "truncated: ")
	}
	p.route(table.Rule{Timeouts: table.Timeouts{Response: 20 * time.Millisecond}}, failing)
	expectText(t, p.get("http://a/slow"), "504")
	expectText(t, p.do(http.MethodPost, "http://a/slow", nil), "504")
}

func TestDrainWaitsForRequestsInFlight(t *testing.T) {
	p := startProxy(t)
	arrived, finish, response := make(chan bool), make(chan bool), make(chan string)
	_, old := backend(t, func(http.ResponseWriter, *http.Request) { arrived <- true; <-finish })
	p.route(table.Rule{}, old)
	go func() { response <- p.get("http://a/") }()
	<-arrived
	old.Terminating = true
	p.route(table.Rule{}, old)

	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if p.Drain(ctx, old.Address.Addr()) == nil {
		t.Error("the drain ended with a request in flight")
	}
	close(finish)
	if err := p.Drain(t.Context(), old.Address.Addr()); err != nil {
		t.Error(err)
	}
	expectText(t, <-response, "200 OK")
}

// TestNoRequestFailsWhileEndpointsAreReplaced stops each backend abruptly as soon as it is drained.
func TestNoRequestFailsWhileEndpointsAreReplaced(t *testing.T) {
	p := startProxy(t)
	current, endpoint := backend(t, describe)
	p.route(table.Rule{}, endpoint)
	var done atomic.Bool
	var served atomic.Int64
	var clients sync.WaitGroup
	// The four clients send a GET or a POST, over HTTP/1.1 or HTTP/2.
	for i := range 4 {
		clients.Go(func() {
			for !done.Load() {
				expectText(t, p.do([]string{http.MethodGet, http.MethodPost}[i/2], bothProtocols[i%2], strings.NewReader("body"[:i/2*4])), "200 OK")
				served.Add(1)
			}
		})
	}
	for round := range int64(20) {
		must.Eventually(t, waitTimeout, "requests are served", func() bool { return served.Load() > 10*round })
		old := current
		current, endpoint = backend(t, describe)
		p.route(table.Rule{}, endpoint)
		// All backends share one loopback IP, so this drains the old endpoint.
		if err := p.Drain(t.Context(), endpoint.Address.Addr()); err != nil {
			t.Error(err)
		}
		old.Config.Close()
	}
	done.Store(true)
	clients.Wait()
}

// Header limits the time for a request's header, Idle the time between requests, and Stall a pause in a body.
func TestSlowClientsAreDisconnected(t *testing.T) {
	t.Parallel()
	const short = time.Second
	web := echoBackend(t)
	p := startProxyWith(t, server.Limits{Header: short, Idle: waitTimeout, Stall: waitTimeout})
	expectText(t, p.raw(""), "!200")
	expectText(t, p.raw("GET / HTTP/1.1\r\nHost: a\r\n"), "!200")

	p = startProxyWith(t, server.Limits{Header: waitTimeout, Idle: short, Stall: short})
	const stalled = "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\nabc"
	// This proxy has no route yet.
	expectText(t, p.raw(stalled), "404")
	p.route(table.Rule{}, web)
	expectText(t, p.raw(stalled), "408")
	expectText(t, p.raw("GET / HTTP/1.1\r\nHost: a\r\n\r\n"), "200 OK") // and then the idle connection is closed
	// A request's header is limited to 32 KiB, plus 4 KiB that net/http allows.
	expectText(t, p.raw("GET / HTTP/1.1\r\nHost: a\r\nCookie: "+strings.Repeat("x", 40<<10)+"\r\n\r\n"), "431")

	released := make(chan bool, 1)
	_, endless := backend(t, func(w http.ResponseWriter, _ *http.Request) {
		chunk := make([]byte, 64<<10)
		for range 1 << 14 {
			if _, err := w.Write(chunk); err != nil {
				released <- true
				return
			}
		}
		released <- false
	})
	p.route(table.Rule{}, endless)
	for _, url := range bothProtocols {
		response, err := p.client.Get(url)
		if err != nil {
			t.Fatal(err)
		}
		if !<-released {
			t.Errorf("%s: the proxy buffered the response for a client that reads nothing", url)
		}
		response.Body.Close()
	}
}

func TestConnectionLimits(t *testing.T) {
	for _, settings := range []table.Settings{{MaxConnections: 1}, {MaxClientConnections: 1}} {
		p := startProxy(t)
		p.settings = settings
		p.route(table.Rule{Status: http.StatusOK})
		first, _ := p.connect("")
		expectText(t, p.raw("GET / HTTP/1.0\r\n\r\n"), "!200")
		if stats := p.Stats(); stats.Connections != 1 || stats.Rejected != 1 {
			t.Errorf("with settings %+v: unexpected stats %+v", settings, stats)
		}
		first.Close()
		must.Eventually(t, waitTimeout, "a connection is accepted again", func() bool { return strings.Contains(p.raw("GET / HTTP/1.0\r\n\r\n"), "200 OK") })
	}
}

// A proxy is retired when a new one replaces it. Closing its idle connections would race with their next requests.
func TestARetiredProxyAnswersItsIdleConnections(t *testing.T) {
	p := startProxyWith(t, server.Limits{Header: waitTimeout, Idle: waitTimeout, Stall: waitTimeout, Linger: waitTimeout, Shutdown: waitTimeout})
	p.route(table.Rule{}, echoBackend(t))
	expectText(t, p.get("http://a/")+p.get("https://a/"), "HTTP/1.1 200", "HTTP/2.0 200")
	p.Retire()
	for _, url := range bothProtocols {
		expectText(t, p.do(http.MethodPost, url, strings.NewReader("abc")), "200 OK")
	}
	p.Wait() // the clients were told to leave
}

// BenchmarkRequest includes the client and the backend.
func BenchmarkRequest(b *testing.B) {
	p := startProxy(b)
	_, web := backend(b, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "hello") })
	p.route(table.Rule{}, web)
	conn, reader := p.connect("")
	b.ReportAllocs()
	for b.Loop() {
		_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
		if _, err := reader.ReadSlice('\n'); err != nil {
			b.Fatal(err)
		}
		_, _ = reader.Discard(reader.Buffered())
	}
}
