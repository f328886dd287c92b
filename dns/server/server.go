// Package server is the cluster DNS server of a node. It answers queries for cluster
// names from the most recently published zone, and forwards all other queries to the
// host's resolvers.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/netutil"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/dns/custom"
	"github.com/troupe-sh/troupe/dns/zone"
)

// Port is where an agent's server listens. The Service rules translate port 53 to it, so that
// other programs can have port 53 on all addresses of the host.
const Port = 7453

const (
	// connectionsMax are over TCP, at once; who comes later waits.
	connectionsMax = 1000
	// packetsWait is how long the socket of packets is read at once, though nothing comes.
	packetsWait = time.Hour
)

// Config is what a server works with.
type Config struct {
	Addr      netip.AddrPort  // that it answers at, over UDP and TCP; it need not stand on the machine yet
	Upstreams func() []string // resolvers for all other names, as they are now: host:port
	Clients   netip.Prefix    // the pod range, whose queries start no check for a forwarding loop; other clients are answered too
	Log       *slog.Logger
	// Listen opens both sockets; nil: [Listen]. It is called again when they broke.
	Listen func(context.Context, netip.AddrPort) (*net.UDPConn, *net.TCPListener, error)
}

// Server is one. Its methods may be called at the same time.
type Server struct {
	config   Config
	zone     atomic.Pointer[zone.Zone]
	ready    chan struct{} // closed when there is a zone
	once     sync.Once
	upstream *upstream
	counts   *counts
	lookups  lookups

	mu      sync.Mutex // orders the writers of zone
	records custom.Records
}

// New returns a server that has no zone yet.
func New(c Config) *Server {
	if c.Listen == nil {
		c.Listen = Listen
	}
	counts := newCounts()
	return &Server{config: c, ready: make(chan struct{}), upstream: newUpstream(c, counts), counts: counts}
}

// Publish answers from z from now on.
func (s *Server) Publish(z *zone.Zone) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.zone.Store(z.With(s.records))
	s.once.Do(func() { close(s.ready) })
}

// Customize replaces the custom records and upstream resolvers, and clears the cache.
func (s *Server) Customize(records custom.Records, upstreams custom.Upstreams) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records = records
	if z := s.zone.Load(); z != nil {
		s.zone.Store(z.With(records))
	}
	s.upstream.routes.Store(newRoutes(s.config.Upstreams, upstreams))
	s.upstream.forget()
}

// Forget forgets what other resolvers have said, and what is known of them: they
// are others now, or say something else.
func (s *Server) Forget() { s.upstream.forget() }

// Run listens and serves until ctx ends or a socket fails.
func (s *Server) Run(ctx context.Context) error {
	packets, connections, err := s.config.Listen(ctx, s.config.Addr)
	if err != nil {
		return fmt.Errorf("cluster DNS is not serving on this node: %w", err)
	}
	return s.Serve(ctx, packets, connections)
}

// Serve answers on a pair of sockets until ctx ends or they break, and then closes them.
func (s *Server) Serve(ctx context.Context, packets *net.UDPConn, connections *net.TCPListener) (err error) {
	// What is asked before there is a zone waits in the sockets: to say that a
	// name does not exist because nothing is known yet would be remembered.
	select {
	case <-ctx.Done():
	case <-s.ready:
	}
	ended := make(chan error, 2)
	servers := []*dns.Server{
		{PacketConn: packets, Handler: s, UDPSize: udpSize, ReadTimeout: packetsWait},
		{Listener: netutil.LimitListener(connections, connectionsMax), Handler: s},
	}
	for _, server := range servers {
		go func() { ended <- server.ActivateAndServe() }()
	}
	s.config.Log.Info("cluster DNS is serving", "address", packets.LocalAddr().String())
	select {
	case <-ctx.Done():
	case err = <-ended:
	}
	return errors.Join(err, packets.Close(), connections.Close())
}

// Listen opens the sockets over UDP and TCP. The address may come later than they
// do, and go and come again.
func Listen(ctx context.Context, at netip.AddrPort) (*net.UDPConn, *net.TCPListener, error) {
	c := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		var err error
		if failed := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) }); failed != nil {
			return failed
		}
		return err
	}}
	addr := at.String()
	packets, err := c.ListenPacket(ctx, "udp4", addr)
	if err != nil {
		return nil, nil, taken(err)
	}
	connections, err := c.Listen(ctx, "tcp4", addr)
	if err != nil {
		return nil, nil, errors.Join(taken(err), packets.Close())
	}
	return packets.(*net.UDPConn), connections.(*net.TCPListener), nil
}

// Free tells why a server could not answer at an address; its error is
// [unix.EADDRINUSE] if somebody else does, or another server.
func Free(ctx context.Context, at netip.AddrPort) error {
	packets, connections, err := Listen(ctx, at)
	if err != nil {
		return err
	}
	return errors.Join(packets.Close(), connections.Close())
}

func taken(err error) error {
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("%w: another program is listening on this port, on this address or on all addresses of the host: configure it to listen only on its own addresses (\"ss -lntup\" shows the program)", err)
	}
	return err
}
