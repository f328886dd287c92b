// Package listener is a node's TLS port for other nodes and for clients. The ALPN protocol
// separates the journal's connections from HTTP requests. A worker node uses the TLS server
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

	"github.com/troupe-sh/troupe/cluster/pki"
)

// The protocols (ALPN) of the listener beside HTTP's.
const journalProtocol = "troupe-journal"

// MachineName is the name (SNI) by which other machines ask for the machine
// itself.
const MachineName = pki.MachineName

// Config is what a Listener is made of.
type Config struct {
	Listen string // host:port
	Early  bool   // the machine may get that address later
	Store  *pki.Store
	// Servers are the addresses of servers, in the order in which they are tried;
	// nil on a server.
	Servers func() []string
	// Peer says why a server has no business with the journal, at any time; nil:
	// every server has.
	Peer func(pki.Identity) error
	// Limit is how many connections there are at once; one address has an eighth of them.
	Limit int
	// Clients, if set, tracks the requests and the journal's connections.
	Clients *Clients
	Log     *slog.Logger
}

const (
	helloWait = 10 * time.Second
	dialWait  = 2 * time.Second
)

// Listener is an open port.
type Listener struct {
	config   Config
	listener Socket
	journal  *stream
	server   atomic.Pointer[http.Server]
}

// Listen opens the port; who connects waits for Serve.
func Listen(c Config) (*Listener, error) {
	var how net.ListenConfig
	if c.Early {
		how.Control = early
	}
	l, err := how.Listen(context.Background(), "tcp", c.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen for other nodes and clients: %w: free the port, or choose another with --port", err)
	}
	e := &Listener{config: c, listener: l.(Socket)}
	e.journal = &stream{shared: e, accepted: make(chan net.Conn), closed: make(chan struct{})}
	return e, nil
}

// early lets a socket have an address before the machine has it.
func early(_, _ string, raw syscall.RawConn) error {
	var err error
	failed := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) })
	return cmp.Or(failed, err)
}

// Serve is [Listener.Run] until Close.
func (l *Listener) Serve(s *http.Server) error { return l.Run(context.Background(), s) }

// Run accepts connections for s until ctx ends or l is closed. The end of ctx leaves the port and
// its connections open, and Run can then be called again with the same server.
func (l *Listener) Run(ctx context.Context, s *http.Server) error {
	if l.server.Load() == nil {
		s.TLSConfig = l.config.Store.Listener("h2", "http/1.1", journalProtocol)
		s.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){journalProtocol: l.journal.take}
		s.Protocols = new(http.Protocols)
		s.Protocols.SetHTTP1(true)
		s.Protocols.SetHTTP2(true)
		l.config.Clients.track(s)
		l.server.Store(s)
	}
	var routing sync.WaitGroup
	defer routing.Wait()
	all := limit(Borrow(l.listener), l.config.Limit)
	defer all.Close()
	defer context.AfterFunc(ctx, func() { _ = all.Close() })()
	var served net.Listener = all
	if l.config.Servers != nil {
		own := &handed{address: all.Addr(), accepted: make(chan net.Conn), closed: make(chan struct{})}
		routing.Go(func() { l.route(all, own) })
		served = own
	}
	err := s.ServeTLS(served, "", "")
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// Close ends all connections.
func (l *Listener) Close() error {
	l.journal.Close()
	var errs []error
	if s := l.server.Load(); s != nil {
		errs = append(errs, s.Close())
	}
	if err := l.listener.Close(); !errors.Is(err, net.ErrClosed) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// route passes the connections for this worker node to own, and forwards the others to a server.
func (l *Listener) route(from net.Listener, own *handed) {
	defer own.Close()
	for {
		c, err := from.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			l.config.Log.Warn("cannot accept a connection", "error", err)
			time.Sleep(dialWait / 100)
			continue
		}
		go func() {
			name, all, err := hello(c)
			switch {
			case err != nil:
				l.config.Log.Debug("closed a connection that does not use TLS", "peer", c.RemoteAddr(), "error", err)
				c.Close()
			case name == MachineName:
				own.hand(all)
			default:
				l.pass(all)
			}
		}()
	}
}

// pass hands a client's connection on to a server, byte by byte.
func (l *Listener) pass(c net.Conn) {
	defer c.Close()
	for _, address := range l.config.Servers() {
		server, err := net.DialTimeout("tcp", address, dialWait)
		if err != nil {
			continue
		}
		splice(c, server)
		return
	}
	l.config.Log.Warn("closed a client's connection: no server is reachable", "peer", c.RemoteAddr())
}

// ToMachine is how a machine is asked for itself, be it a server or not.
func ToMachine(s *pki.Store, node, protocol string) *tls.Config {
	config := s.ToNode(node, protocol)
	config.ServerName = MachineName
	return config
}

type wanted struct{}

// Want is the context of a request that a node alone may answer, whoever else says
// that he is found at its address.
func Want(ctx context.Context, node string) context.Context {
	return context.WithValue(ctx, wanted{}, node)
}

// Wanted is the node of Want; "" if none was named.
func Wanted(ctx context.Context) string {
	node, _ := ctx.Value(wanted{}).(string)
	return node
}

// Transport asks machines for themselves, by HTTP/1.1 or HTTP/2 alone, and shows
// them this one's certificate. The host of a URL is a machine's address; node
// names who must answer there, where the request does not (Want).
func Transport(s *pki.Store, node func(address string) string, http2 bool) *http.Transport {
	protocols, protocol := new(http.Protocols), "http/1.1"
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
			d := tls.Dialer{NetDialer: &net.Dialer{Timeout: dialWait}, Config: config}
			return d.DialContext(ctx, network, address)
		},
		Protocols:         protocols,
		IdleConnTimeout:   time.Minute,
		DisableKeepAlives: true, // a connection outlives certificates, and streams are few and long
	}
}

// stream is the journal's way to the other servers.
type stream struct {
	shared   *Listener
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
}

// Journal is how the journal's servers reach each other. Only servers get in.
func (l *Listener) Journal() *stream { return l.journal } //nolint:revive // it is a raftlog.Stream

// take is called with each connection that asks for the journal. The connection
// ends when it returns.
func (s *stream) take(_ *http.Server, c *tls.Conn, _ http.Handler) {
	state := c.ConnectionState()
	defer s.shared.config.Clients.add(&Client{TLS: &state, conn: c})()
	who, err := s.shared.config.Store.Who(state)
	if err == nil && !who.Server {
		err = fmt.Errorf("%s is not a server", who)
	}
	judge := func() error { return nil }
	if peer := s.shared.config.Peer; peer != nil {
		judge = func() error { return peer(who) }
	}
	if err == nil {
		err = judge()
	}
	if err != nil {
		s.shared.config.Log.Warn("journal: refused a connection", "peer", c.RemoteAddr(), "error", err)
		return
	}
	ended := make(chan struct{})
	select {
	case s.accepted <- &taken{Conn: c, judge: judge, ended: ended}:
		<-ended
	case <-s.closed:
	}
}

// taken is a connection whose end has to be told.
type taken struct {
	net.Conn
	judge func() error // who is at the other end may have been removed meanwhile
	ended chan struct{}
	once  sync.Once
}

// Read implements [net.Conn].
func (t *taken) Read(b []byte) (int, error) {
	n, err := t.Conn.Read(b)
	if refused := t.judge(); refused != nil {
		return 0, refused
	}
	return n, err
}

// Close implements [net.Conn].
func (t *taken) Close() error {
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
func (s *stream) Addr() net.Addr { return s.shared.listener.Addr() }

// Close implements [net.Listener]; connections that were accepted stay.
func (s *stream) Close() error {
	s.once.Do(func() { close(s.closed) })
	return nil
}

// Dial connects to another server.
func (s *stream) Dial(address string, timeout time.Duration) (net.Conn, error) {
	d := tls.Dialer{NetDialer: &net.Dialer{Timeout: timeout}, Config: s.shared.config.Store.ToPeer(journalProtocol)}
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

// handed is a listener of connections that somebody else accepted.
type handed struct {
	address  net.Addr
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
}

func (h *handed) hand(c net.Conn) {
	select {
	case h.accepted <- c:
	case <-h.closed:
		c.Close()
	}
}

// Accept implements [net.Listener].
func (h *handed) Accept() (net.Conn, error) {
	select {
	case c := <-h.accepted:
		return c, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

// Addr implements [net.Listener].
func (h *handed) Addr() net.Addr { return h.address }

// Close implements [net.Listener].
func (h *handed) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}
