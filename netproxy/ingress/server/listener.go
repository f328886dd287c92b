package server

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/troupe-sh/troupe/internal/usage"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	maxHeaderBytes  = 32 << 10 // net/http allows 4 KiB more on HTTP/1
	maxHTTP2Streams = 128
	shutdownPoll    = 50 * time.Millisecond
)

// listener serves one port. It implements [net.Listener] for its HTTP server.
type listener struct {
	server *Server
	port   uint16
	socket *net.TCPListener
	tls    *tls.Config
	http   *http.Server

	open    atomic.Int64 // connections, including upgraded ones
	closed  atomic.Bool
	stopped chan struct{} // closed when the HTTP server accepts no more connections
}

func (s *Server) listen(port uint16, socket *net.TCPListener) *listener {
	l := &listener{server: s, port: port, socket: socket, stopped: make(chan struct{})}
	l.tls = &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"}, GetCertificate: l.certificate}
	l.http = &http.Server{
		Handler: l, Protocols: new(http.Protocols), MaxHeaderBytes: maxHeaderBytes,
		ReadHeaderTimeout: s.config.Limits.Header, IdleTimeout: s.config.Limits.Idle,
		HTTP2:     &http.HTTP2Config{MaxConcurrentStreams: maxHTTP2Streams},
		ErrorLog:  log.New(io.Discard, "", 0), // clients could fill the disk with handshake errors
		ConnState: l.recordRejection,
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(ctx, peerKey{}, &peer{listener: l, conn: clientConnOf(conn), local: localAddr(conn)})
		},
	}
	l.http.Protocols.SetHTTP1(true)
	l.http.Protocols.SetHTTP2(true)
	l.http.Protocols.SetUnencryptedHTTP2(true)
	go func() {
		defer close(l.stopped)
		_ = l.http.Serve(l) // Accept fails only after the socket is closed
	}()
	return l
}

// Accept implements [net.Listener]. It closes connections that exceed a limit.
func (l *listener) Accept() (net.Conn, error) {
	for {
		tcp, err := l.socket.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return nil, err
		}
		if err != nil {
			pauseAfterAcceptError()
			continue
		}
		routes := l.server.snapshot.Load()
		remote, _ := tcp.RemoteAddr().(*net.TCPAddr)
		source := remote.AddrPort().Addr().Unmap().WithZone("")
		balancer := contains(routes.settings.ProxyProtocolFrom, source)
		counted := clientKey(source, routes.settings.ClusterRanges)
		if !l.server.clients.admit(counted, routes.settings, balancer || routes.trusts(source)) {
			tcp.Close()
			continue
		}
		l.open.Add(1)
		var conn net.Conn = &clientConn{stallConn: stallConn{Conn: tcp, timeout: l.server.config.Limits.Stall}, listener: l, source: counted}
		if balancer {
			conn = proxyproto.NewConn(conn, proxyproto.WithPolicy(proxyproto.USE), proxyproto.SetReadHeaderTimeout(l.server.config.Limits.Header))
		}
		if routes.listeners[l.port].TLS {
			conn = tls.Server(conn, l.tls)
		}
		return conn, nil
	}
}

// pauseAfterAcceptError waits for file descriptors or memory to become available.
func pauseAfterAcceptError() { time.Sleep(10 * time.Millisecond) }

// Close implements [net.Listener].
func (l *listener) Close() error { return l.socket.Close() }

// Addr implements [net.Listener].
func (l *listener) Addr() net.Addr { return l.socket.Addr() }

// stopAccepting closes the socket. From now on, each response tells its client to reconnect.
func (l *listener) stopAccepting() {
	l.closed.Store(true)
	l.socket.Close()
}

// shutdown lets the clients of a closed listener finish. Idle connections stay open for [Limits.Linger], so that a
// client that is about to send a request still gets a response. Requests and upgraded connections then have
// [Limits.Shutdown] to end. [http.Server.Shutdown] does not wait for upgraded connections.
func (l *listener) shutdown() {
	<-l.stopped
	limits := l.server.config.Limits
	l.awaitClients(time.Now().Add(limits.Linger))
	deadline := time.Now().Add(limits.Shutdown)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	_ = l.http.Shutdown(ctx) // at the deadline, Close ends the remaining requests
	l.awaitClients(deadline)
	_ = l.http.Close()
}

func (l *listener) awaitClients(deadline time.Time) {
	for l.open.Load() > 0 && time.Now().Before(deadline) {
		time.Sleep(shutdownPoll)
	}
}

func contains(prefixes []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// clientKey returns the address under which a client's connections are counted. A client on the
// Internet has a whole /64, whereas a private /64 is a LAN, and one in the cluster's ranges holds the
// pods of all namespaces on a node.
func clientKey(source netip.Addr, clusterRanges []netip.Prefix) netip.Addr {
	if source.Is6() && source.IsGlobalUnicast() && !source.IsPrivate() && !contains(clusterRanges, source) {
		return netip.PrefixFrom(source, 64).Masked().Addr()
	}
	return source
}

// clientCounter enforces the limits on connections.
type clientCounter struct {
	mu       sync.Mutex
	total    int
	bySource map[netip.Addr]int
	rejected uint64

	byNamespace usage.Ledger[string, int]
}

// admit counts a new connection, unless it exceeds a limit. A load balancer is exempt from the limit per
// client.
func (c *clientCounter) admit(source netip.Addr, limits table.Settings, balancer bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	atTotalLimit := limits.MaxConnections > 0 && c.total >= withReserve(limits.MaxConnections)
	atClientLimit := limits.MaxClientConnections > 0 && !balancer && c.bySource[source] >= limits.MaxClientConnections
	if atTotalLimit || atClientLimit {
		c.rejected++
		return false
	}
	if c.bySource == nil {
		c.bySource = map[netip.Addr]int{}
	}
	c.total++
	c.bySource[source]++
	return true
}

func (c *clientCounter) release(conn *clientConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unassign(conn)
	conn.released = true
	source := conn.source
	c.total--
	c.bySource[source]--
	if c.bySource[source] == 0 {
		delete(c.bySource, source)
	}
}

// clientConn is a counted connection from a client.
type clientConn struct {
	stallConn
	listener *listener
	source   netip.Addr // see clientKey
	once     sync.Once

	namespace atomic.Pointer[string] // see clientCounter.assign
	released  bool                   // guarded by clientCounter.mu
}

// clientConnOf unwraps a connection from [listener.Accept].
func clientConnOf(conn net.Conn) *clientConn {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	if proxied, ok := conn.(*proxyproto.Conn); ok {
		conn = proxied.Raw()
	}
	return conn.(*clientConn)
}

// Close implements [net.Conn].
func (c *clientConn) Close() error {
	c.once.Do(func() {
		c.listener.server.clients.release(c)
		c.listener.open.Add(-1)
	})
	return c.Conn.Close()
}

// stallConn fails a write that its peer does not accept within timeout.
type stallConn struct {
	net.Conn
	timeout time.Duration
}

// Write implements [net.Conn].
func (c *stallConn) Write(p []byte) (int, error) {
	if err := c.Conn.SetWriteDeadline(time.Now().Add(c.timeout)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// CloseWrite shuts down the sending side.
func (c *stallConn) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(conn any) error {
	if c, ok := conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return errors.ErrUnsupported
}

// peer is the client of a connection. It is computed for the first request, because the PROXY
// protocol header is not available earlier.
type peer struct {
	listener   *listener
	conn       *clientConn
	local      netip.Addr // to which the client connected
	once       sync.Once
	addr       netip.Addr
	addrHeader []string // the value of X-Forwarded-For and X-Real-Ip
}

type peerKey struct{}

func peerOf(r *http.Request) *peer {
	p := r.Context().Value(peerKey{}).(*peer)
	p.once.Do(func() {
		remote, _ := netip.ParseAddrPort(r.RemoteAddr) // the zero address is in no allowed range
		p.addr = remote.Addr().Unmap().WithZone("")
		p.addrHeader = []string{p.addr.String()}
		if r.TLS != nil {
			// This client accepted the host's certificate, so reset the count of handshakes that rejected it.
			p.listener.clearRejections(p.local, r.TLS.ServerName)
		}
	})
	return p
}
