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
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/dns/custom"
	"github.com/troupe-sh/troupe/dns/zone"
	"github.com/troupe-sh/troupe/internal/usage"
)

// Port is where an agent's server listens. The Service rules translate port 53 to it, so that
// other programs can have port 53 on all addresses of the host.
const Port = 7453

const (
	// maxConnections limits the concurrent TCP connections. One client can take half.
	maxConnections = 1000
	// udpReadTimeout is long, so that an idle server rarely wakes up.
	udpReadTimeout = time.Hour
)

// Config configures a [Server].
type Config struct {
	Addr      netip.AddrPort  // the UDP and TCP listen address, which the host need not have yet
	Upstreams func() []string // returns the host's resolvers, each as HOST:PORT; call [Server.Forget] when they change
	Clients   netip.Prefix    // the pod range, whose queries start no check for a forwarding loop; other clients are answered too
	Log       *slog.Logger
	// Listen opens both sockets for each call of [Server.Run]. The default is [Listen].
	Listen func(context.Context, netip.AddrPort) (*net.UDPConn, *net.TCPListener, error)
	// PodAt returns the local pod that has an address, or nil. It is optional; see [zone.Zone.LookupFor].
	PodAt func(netip.Addr) *corev1.Pod
}

// Server is a cluster DNS server. It is safe for concurrent use.
type Server struct {
	config  Config
	zone    atomic.Pointer[zone.Zone]
	ready   chan struct{} // closed when there is a zone
	once    sync.Once
	routes  atomic.Pointer[routes] // the upstream resolvers of each domain
	metrics *metrics
	queries queryLogs
	pending usage.Ledger[netip.Addr, int] // the queries that wait for an address, by client

	mu        sync.Mutex // orders the writers of zone and routes
	records   custom.Records
	upstreams custom.Upstreams
}

// New returns a server that has no zone yet.
func New(c Config) *Server {
	if c.Listen == nil {
		c.Listen = Listen
	}
	if c.PodAt == nil {
		c.PodAt = func(netip.Addr) *corev1.Pod { return nil }
	}
	s := &Server{config: c, ready: make(chan struct{}), metrics: newMetrics()}
	s.routes.Store(newRoutes(c, nil, s.metrics))
	return s
}

// Publish replaces the zone that s serves.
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
	s.records, s.upstreams = records, upstreams
	if z := s.zone.Load(); z != nil {
		s.zone.Store(z.With(records))
	}
	s.routes.Store(newRoutes(s.config, s.upstreams, s.metrics))
}

// Records returns the custom records, which must not be modified.
func (s *Server) Records() custom.Records {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records
}

// Forget clears the cache and the state of the upstream resolvers. Call it when the resolvers or
// their records have changed.
func (s *Server) Forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.routes.Store(newRoutes(s.config, s.upstreams, s.metrics))
}

// Run listens and serves until ctx ends or a socket fails.
func (s *Server) Run(ctx context.Context) error {
	packets, connections, err := s.config.Listen(ctx, s.config.Addr)
	if err != nil {
		return fmt.Errorf("cluster DNS is not serving on this node: %w", err)
	}
	return s.Serve(ctx, packets, connections)
}

// Serve serves on both sockets until ctx is done or a socket fails, and then closes them.
func (s *Server) Serve(ctx context.Context, packets *net.UDPConn, connections *net.TCPListener) (err error) {
	// Queries wait in the sockets until the first zone is published, because clients would cache a
	// premature NXDOMAIN.
	select {
	case <-ctx.Done():
	case <-s.ready:
	}
	stopped := make(chan error, 2)
	servers := []*dns.Server{
		{PacketConn: packets, Handler: s, UDPSize: udpSize, ReadTimeout: udpReadTimeout},
		{Listener: &fairListener{Listener: connections, limit: maxConnections}, Handler: s},
	}
	for _, server := range servers {
		go func() { stopped <- server.ActivateAndServe() }()
	}
	s.config.Log.Info("cluster DNS is serving", "address", packets.LocalAddr().String())
	select {
	case <-ctx.Done():
	case err = <-stopped:
	}
	return errors.Join(err, packets.Close(), connections.Close())
}

// Listen opens the UDP and TCP sockets. The address can be added to the host later, or be removed
// and added again.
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
		return nil, nil, explainPortConflict(err)
	}
	connections, err := c.Listen(ctx, "tcp4", addr)
	if err != nil {
		return nil, nil, errors.Join(explainPortConflict(err), packets.Close())
	}
	return packets.(*net.UDPConn), connections.(*net.TCPListener), nil
}

// Free returns an error if a server cannot listen on an address. The error is [unix.EADDRINUSE] if
// another program or agent uses the address.
func Free(ctx context.Context, at netip.AddrPort) error {
	packets, connections, err := Listen(ctx, at)
	if err != nil {
		return err
	}
	return errors.Join(packets.Close(), connections.Close())
}

func explainPortConflict(err error) error {
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("%w: another program is listening on this port, on this address or on all addresses of the host: configure it to listen only on its own addresses (\"ss -lntup\" shows the program)", err)
	}
	return err
}
