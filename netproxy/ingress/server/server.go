// Package server is the reverse proxy that runs in troupe-ingress. It serves the table that the
// agent last sent, on sockets that the agent opened.
//
// An ordinary request reads one immutable snapshot of the table and takes no global lock.
package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// TableVersion is the only version of the table that a Server can apply safely.
const TableVersion = table.Version

// Limits protect the proxy from slow clients.
type Limits struct {
	// Header bounds the TLS handshake, and the time to send a request's header.
	Header time.Duration
	// Idle is how long a connection without a request stays open.
	Idle time.Duration
	// Stall is how long a client may send nothing of a request's body, or accept nothing of a response.
	Stall time.Duration
	// Linger is how long a closed listener keeps its idle connections, so that a client which is
	// about to send a request gets a response and is told to reconnect.
	Linger time.Duration
	// Shutdown is how long a closed listener then waits for requests and upgraded connections.
	Shutdown time.Duration
}

// DefaultLimits are the limits that docs/reference/ingress.md states.
var DefaultLimits = Limits{Header: 10 * time.Second, Idle: 75 * time.Second, Stall: time.Minute, Linger: 10 * time.Second, Shutdown: 10 * time.Minute}

// Config is what a Server needs.
type Config struct {
	Log       *slog.Logger
	AccessLog io.Writer // gets one line in each call; must be safe for concurrent use
	Limits    Limits
}

// Server is the proxy.
type Server struct {
	config   Config
	snapshot atomic.Pointer[snapshot]
	clients  clientCounter
	load     load
	fallback fallbackCertificate

	dialExternal func(ctx context.Context, network, address string) (net.Conn, error)

	unmatched atomic.Uint64  // the number of requests that matched no rule
	closing   sync.WaitGroup // listeners that are shutting down

	mu        sync.Mutex // serializes updates
	listeners map[uint16]*listener
	endpoints endpointSet
	retired   bool // the agent has replaced or stopped this proxy
}

// New returns a server without listeners.
func New(c Config) *Server {
	s := &Server{config: c, listeners: map[uint16]*listener{}, endpoints: endpointSet{active: map[table.Endpoint]*endpoint{}}}
	s.dialExternal = s.externalDialer().DialContext
	s.snapshot.Store(&snapshot{})
	return s
}

// Apply applies u. sockets has the listening sockets of new ports, and the server takes them over.
// It accepts connections on a socket only after the routes are in place.
func (s *Server) Apply(u *table.Update, sockets map[uint16]*net.TCPListener) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.swap(u)

	for port, l := range s.listeners {
		if !slices.ContainsFunc(u.Listeners, func(want table.Listener) bool { return want.Port == port }) {
			s.close(l)
		}
	}
	var errs []error
	for _, want := range u.Listeners {
		switch socket := sockets[want.Port]; {
		case s.listeners[want.Port] != nil: // already listening
		case socket == nil:
			errs = append(errs, fmt.Errorf("port %d has no socket", want.Port))
		default:
			s.listeners[want.Port] = s.listen(want.Port, socket)
			delete(sockets, want.Port)
		}
	}
	for _, unused := range sockets {
		unused.Close()
	}
	return errors.Join(errs...)
}

// close frees the listener's port immediately, and lets its clients finish in the background.
func (s *Server) close(l *listener) {
	delete(s.listeners, l.port)
	l.stopAccepting()
	s.closing.Go(l.shutdown)
}

// Retire closes all listeners. [Server.Wait] waits for their clients.
func (s *Server) Retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retired = true
	for _, l := range s.listeners {
		s.close(l)
	}
}

func (s *Server) isRetired() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.retired
}

// evict removes the ready endpoints at addr from all backends. s.mu must be held.
func (s *Server) evict(addr netip.Addr) {
	routes := s.snapshot.Load()
	u := &table.Update{Settings: routes.settings, Challenges: routes.challenges, LoopID: routes.loopID, Addresses: routes.addresses, Backends: map[string]*table.Backend{}}
	for name, b := range routes.backends {
		rest := &table.Backend{Tracked: b.tracked}
		for _, e := range b.endpoints {
			if e.spec.Terminating || e.spec.Address.Addr() != addr {
				rest.Endpoints = append(rest.Endpoints, e.spec)
			}
		}
		if len(rest.Endpoints) < len(b.endpoints) {
			u.Backends[name] = rest
		}
	}
	s.swap(u)
}

// swap replaces the snapshot. s.mu must be held.
func (s *Server) swap(u *table.Update) {
	next, released := s.snapshot.Load().withUpdate(u, &s.endpoints, s.config.Log)
	s.snapshot.Store(next)
	s.endpoints.release(released)
}

// Wait returns when the clients of closed listeners have left, or have exceeded [Limits.Shutdown].
func (s *Server) Wait() { s.closing.Wait() }

// Sockets returns the listening sockets by port.
func (s *Server) Sockets() map[uint16]syscall.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	sockets := map[uint16]syscall.Conn{}
	for port, l := range s.listeners {
		sockets[port] = l.socket
	}
	return sockets
}

// Drain waits until no request is in flight to a removed endpoint at addr. Upgraded connections
// and event streams do not count, because they end only when the backend closes them.
//
// A retired server has outdated routes that may still lead to addr, so it first removes the endpoint.
func (s *Server) Drain(ctx context.Context, addr netip.Addr) error {
	s.mu.Lock()
	if s.retired {
		s.evict(addr)
	}
	draining := s.endpoints.drainingAt(addr)
	s.mu.Unlock()
	for _, e := range draining {
		select {
		case <-e.drained:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
