// Package listener is a node's TLS port for other nodes and for clients. The ALPN protocol
// separates the journal's (Raft) connections from HTTP requests. A worker node uses the TLS server
// name to separate requests for itself from those for the API server, which it forwards
// unchanged, because only servers authenticate users.
package listener

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/connlimit"
)

// journalProtocol is the ALPN protocol of Raft connections.
const journalProtocol = "troupe-journal"

// MachineName is the name (SNI) with which a client addresses the node itself instead of the API server.
const MachineName = pki.MachineName

// Config configures a Listener.
type Config struct {
	Listen string     // host:port
	Early  bool       // bind even if the host does not have that address yet
	Store  *pki.Store // this node's certificate, and the CAs that it trusts
	// Servers are the addresses of servers, in the order in which they are tried;
	// nil on a server.
	Servers func() []string
	// Peer can refuse a server access to the journal, also on an open connection; nil: none is refused.
	Peer func(pki.Identity) error
	// Limit is the number of concurrent connections, which package connlimit divides among the clients.
	Limit int
	// Clients, if set, tracks the requests and the journal's connections.
	Clients *Clients
	Log     *slog.Logger
}

const (
	helloTimeout = 32 * time.Second // as long as the API server allows for a handshake
	dialTimeout  = 2 * time.Second
)

// Listener is an open port.
type Listener struct {
	config          Config
	listener        Socket
	limiter         *connlimit.Limiter // counts connections across calls of Run
	journal         *stream
	server          atomic.Pointer[http.Server]
	configureServer *sync.Once // shared with the listeners that Also returns
}

// Listen opens the port. Connections queue until Run.
func Listen(c Config) (*Listener, error) {
	var listenConfig net.ListenConfig
	if c.Early {
		listenConfig.Control = freeBind
	}
	socket, err := listenConfig.Listen(context.Background(), "tcp", c.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen for other nodes and clients: %w: free the port, or choose another with --port", err)
	}
	l := &Listener{config: c, listener: socket.(Socket), limiter: connlimit.New(c.Limit), configureServer: new(sync.Once)}
	l.journal = &stream{owner: l, accepted: make(chan net.Conn), closed: make(chan struct{})}
	return l, nil
}

// Also opens the same port at another address. Both listeners must run with the same server, and
// the journal's connections of both arrive at l's [Listener.Journal].
func (l *Listener) Also(address string) (*Listener, error) {
	c := l.config
	c.Listen = address
	c.Early = true
	other, err := Listen(c)
	if err == nil {
		other.journal = l.journal
		other.configureServer = l.configureServer
	}
	return other, err
}

// freeBind lets a socket bind to an address that the host does not have yet.
func freeBind(_, _ string, raw syscall.RawConn) error {
	var err error
	controlErr := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
	return cmp.Or(controlErr, err)
}

// Serve is [Listener.Run] until Close.
func (l *Listener) Serve(s *http.Server) error { return l.Run(context.Background(), s) }

// Run accepts connections for s until ctx ends or l is closed. The end of ctx leaves the port and
// its connections open, and Run can then be called again with the same server.
func (l *Listener) Run(ctx context.Context, s *http.Server) error {
	l.configureServer.Do(func() {
		s.TLSConfig = l.config.Store.Listener("h2", "http/1.1", journalProtocol)
		s.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){journalProtocol: l.journal.serveConn}
		s.Protocols = new(http.Protocols)
		s.Protocols.SetHTTP1(true)
		s.Protocols.SetHTTP2(true)
		s.ConnContext = withConnection
		s.Handler = countNodes(l.config.Store, s.Handler)
		l.config.Clients.track(s)
	})
	l.server.Store(s)
	var routing sync.WaitGroup
	defer routing.Wait()
	// Closing a borrowed socket only interrupts Accept. The port stays open, and connections queue for the next Run.
	socket := Borrow(l.listener)
	limited := l.limiter.Listener(socket)
	defer socket.Close()
	stop := context.AfterFunc(ctx, func() { _ = socket.Close() })
	defer stop()
	served := limited
	if l.config.Servers != nil { // a worker node
		local := &routedListener{address: limited.Addr(), accepted: make(chan net.Conn), closed: make(chan struct{})}
		routing.Go(func() { l.route(limited, local) })
		served = local
	}
	err := s.ServeTLS(served, "", "") // the certificate comes from s.TLSConfig
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Close ends all connections. For the result of [Listener.Also], it only closes the port.
func (l *Listener) Close() error {
	var errs []error
	if l.journal.owner == l {
		l.journal.Close()
		if s := l.server.Load(); s != nil {
			errs = append(errs, s.Close())
		}
	}
	if err := l.listener.Close(); !errors.Is(err, net.ErrClosed) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// route passes the connections for this worker node to local, and forwards the others to a server.
func (l *Listener) route(from net.Listener, local *routedListener) {
	defer local.Close()
	for {
		c, err := from.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			l.config.Log.Warn("cannot accept a connection", "error", err)
			time.Sleep(dialTimeout / 100) // a short pause, so that a lasting error causes no busy loop
			continue
		}
		go func() {
			name, replaying, err := peekServerName(c)
			switch {
			case err != nil:
				l.config.Log.Debug("closed a connection that does not use TLS", "peer", c.RemoteAddr(), "error", err)
				c.Close()
			case name == MachineName:
				local.deliver(replaying)
			default:
				forward(c.(*connlimit.Conn), replaying, l.config.Servers(), l.config.Log, func(string) {})
			}
		}()
	}
}

// forward proxies a client's TCP connection to the first reachable server. replaying reads c from its start.
// connected gets that server's address.
func forward(c *connlimit.Conn, replaying net.Conn, servers []string, log *slog.Logger, connected func(address string)) {
	defer c.Close()
	// A limit can close c at any time. Its connection to the server must not outlast it, because nothing counts that.
	ctx := wait.ContextForChannel(c.Closed())
	dialer := net.Dialer{Timeout: dialTimeout}
	for _, address := range servers {
		server, err := dialer.DialContext(ctx, "tcp", address)
		if err != nil && ctx.Err() != nil {
			return
		}
		if err != nil {
			continue
		}
		context.AfterFunc(ctx, func() { server.Close() })
		c.Forward()
		connected(address)
		splice(replaying, server)
		return
	}
	log.Warn("closed a client's connection: no server is reachable", "peer", c.RemoteAddr())
}

// ToMachine returns the TLS configuration for a request to the node itself.
func ToMachine(s *pki.Store, node, protocol string) *tls.Config {
	config := s.ToNode(node, protocol)
	config.ServerName = MachineName
	return config
}

type wantedNodeKey struct{}

// Want returns a context whose requests only the named node can answer, whichever host has its address.
func Want(ctx context.Context, node string) context.Context {
	return context.WithValue(ctx, wantedNodeKey{}, node)
}

// Wanted returns the node name that [Want] set, or "".
func Wanted(ctx context.Context) string {
	node, _ := ctx.Value(wantedNodeKey{}).(string)
	return node
}

// Transport calls other nodes with this node's certificate, over either HTTP/1.1 or HTTP/2. A URL's host
// is the node's address. node returns the name to expect there, unless [Want] has set it.
func Transport(s *pki.Store, node func(address string) string, http2 bool) *http.Transport {
	protocols := new(http.Protocols)
	protocol := "http/1.1"
	if http2 {
		protocol = "h2"
	}
	protocols.SetHTTP1(!http2)
	protocols.SetHTTP2(http2)
	return &http.Transport{
		DialTLSContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			name := Wanted(ctx)
			if name == "" {
				name = node(address)
			}
			config := ToMachine(s, name, protocol)
			d := tls.Dialer{NetDialer: &net.Dialer{Timeout: dialTimeout}, Config: config}
			return d.DialContext(ctx, network, address)
		},
		Protocols:         protocols,
		IdleConnTimeout:   time.Minute,
		DisableKeepAlives: true, // a connection outlives certificates, and streams are few and long
	}
}

// stream is the journal's transport to the other servers.
type stream struct {
	owner    *Listener
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
}

// Journal returns the transport for Raft. It accepts only servers.
func (l *Listener) Journal() *stream { return l.journal } //nolint:revive // it is a raftlog.Stream

// serveConn authorizes a Raft connection and passes it to Accept. It then blocks, because net/http closes the
// connection when it returns.
func (s *stream) serveConn(_ *http.Server, c *tls.Conn, _ http.Handler) {
	state := c.ConnectionState()
	untrack := s.owner.config.Clients.add(&Client{TLS: &state, conn: c})
	defer untrack()
	identity, err := s.owner.config.Store.Who(state)
	if err == nil && !identity.Server {
		err = fmt.Errorf("%s is not a server", identity)
	}
	authorize := func() error { return nil }
	if peer := s.owner.config.Peer; peer != nil {
		authorize = func() error { return peer(identity) }
	}
	if err == nil {
		err = authorize()
	}
	if err != nil {
		s.owner.config.Log.Warn("journal: refused a connection", "peer", c.RemoteAddr(), "error", err)
		return
	}
	// Raft has a share of its own, because the streams that a server relays for tenants can use up that server's.
	reserve(c, "the journal of "+identity.String())
	ended := make(chan struct{})
	select {
	case s.accepted <- &peerConn{Conn: c, authorize: authorize, ended: ended}:
		<-ended
	case <-s.closed:
	}
}

// peerConn is a Raft connection that authorizes its peer on every read, and signals when it is closed.
type peerConn struct {
	net.Conn
	authorize func() error // the peer may have been removed meanwhile
	ended     chan struct{}
	once      sync.Once
}

// Read implements [net.Conn].
func (t *peerConn) Read(b []byte) (int, error) {
	n, err := t.Conn.Read(b)
	if refused := t.authorize(); refused != nil {
		return 0, refused
	}
	return n, err
}

// Close implements [net.Conn].
func (t *peerConn) Close() error {
	err := t.Conn.Close()
	t.once.Do(func() { close(t.ended) })
	return err
}

// Accept implements [net.Listener].
func (s *stream) Accept() (net.Conn, error) {
	select {
	case c := <-s.accepted:
		return c, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

// Addr implements [net.Listener].
func (s *stream) Addr() net.Addr { return s.owner.listener.Addr() }

// Close implements [net.Listener]; connections that were accepted stay.
func (s *stream) Close() error {
	s.once.Do(func() { close(s.closed) })
	return nil
}

// Dial connects to another server.
func (s *stream) Dial(address string, timeout time.Duration) (net.Conn, error) {
	d := tls.Dialer{NetDialer: &net.Dialer{Timeout: timeout, Control: limitUnsent}, Config: s.owner.config.Store.ToPeer(journalProtocol)}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if p := c.(*tls.Conn).ConnectionState().NegotiatedProtocol; p != journalProtocol {
		c.Close()
		return nil, fmt.Errorf("the server at %s does not support the protocol %s", address, journalProtocol)
	}
	return c, nil
}

// limitUnsent makes writes advance at the speed of the link. The kernel would otherwise accept megabytes, which a slow
// link is still sending when the wait for the response ends.
func limitUnsent(_, _ string, c syscall.RawConn) error {
	const maxUnsent = 64 << 10
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent) // a fast link works without it
	})
}

// routedListener is a listener of connections that route has accepted.
type routedListener struct {
	address  net.Addr
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
}

func (h *routedListener) deliver(c net.Conn) {
	select {
	case h.accepted <- c:
	case <-h.closed:
		c.Close()
	}
}

// Accept implements [net.Listener].
func (h *routedListener) Accept() (net.Conn, error) {
	select {
	case c := <-h.accepted:
		return c, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

// Addr implements [net.Listener].
func (h *routedListener) Addr() net.Addr { return h.address }

// Close implements [net.Listener].
func (h *routedListener) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}
