package serving

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/net/netutil"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/credentials"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/cluster/listener"
)

// These limits apply to each listener. Connections use file descriptors, which the journal
// and the containers need too.
const (
	maxConnections       = 8000 // so that a tenant's share has room for all of its watches
	maxSocketConnections = 4000
)

// Listeners serves the API on TLS addresses other than the port for other nodes.
type Listeners struct {
	Agent       *agent.Agent
	Credentials *credentials.Credentials
	Clients     *listener.Clients

	open sync.Map // keyed by netip.AddrPort
}

// Serve serves the API at an address until ctx ends. The host need not have the address yet.
func (l *Listeners) Serve(ctx context.Context, at netip.AddrPort) error {
	port, err := listener.Listen(listener.Config{Listen: at.String(), Early: true, Store: l.Credentials.Store, Limit: maxConnections, Clients: l.Clients, Log: l.Agent.Log})
	if err != nil {
		return err
	}
	l.open.Store(at, true)
	defer l.open.Delete(at)
	defer port.Close()
	return port.Run(ctx, l.Agent.Served().Server())
}

// CertifyAndServe adds the address to the node's certificate, and then calls [Listeners.Serve].
// It does nothing on a node without the CA's key.
func (l *Listeners) CertifyAndServe(ctx context.Context, at netip.AddrPort) error {
	c := l.Credentials
	if c.Signer() == nil {
		return nil
	}
	c.Store.AddSANs(at.Addr().String())
	if !c.Store.HasSANs() {
		if err := c.Renew(ctx); err != nil { // the renewal service tries again
			c.Log.Warn("cannot add an address to the API certificate", "address", at.Addr(), "error", err)
		}
	}
	return l.Serve(ctx, at)
}

func (l *Listeners) isOpen(at netip.AddrPort) bool {
	_, open := l.open.Load(at)
	return open
}

// Services returns the API's listeners, and the loops that maintain their credentials.
func (s *Server) Services(socket *net.UnixListener) []lifecycle.Service {
	var ports map[string]netip.AddrPort
	if s.Single != nil {
		ports = s.Single.Listen
	} else if s.Cluster != nil && s.Cluster.IsServer() {
		ports = map[string]netip.AddrPort{"loopback": s.Settings.WithPort(settings.Loopback)}
	}
	all := s.Credentials.Services(s.join)
	for _, name := range slices.Sorted(maps.Keys(ports)) {
		at := ports[name]
		all = append(all, lifecycle.Service{Name: "api-" + name, Purpose: "serves the API at " + at.String(), Run: func(ctx context.Context) error {
			return s.Listeners.Serve(ctx, at)
		}})
	}
	if s.Settings.LoopbackAPIPort != 0 && s.Credentials.Store != nil {
		all = append(all, s.failoverService())
	}
	return append(all, lifecycle.Service{Name: "api-socket", Purpose: "serves the API on the unix socket", Run: func(ctx context.Context) error {
		// Closing a borrowed listener leaves the socket open, so connections queue while this service restarts.
		accepting := netutil.LimitListener(listener.Borrow(socket), maxSocketConnections)
		unregister := context.AfterFunc(ctx, func() { _ = accepting.Close() })
		defer unregister()
		return s.local.Serve(accepting)
	}})
}

// failoverService serves the loopback API port. A server prefers its own API, but can lose the leader.
func (s *Server) failoverService() lifecycle.Service {
	at := netip.AddrPortFrom(settings.Loopback, uint16(s.Settings.LoopbackAPIPort))
	servers := func() (preferred []string) {
		if !s.Cluster.IsWorker() {
			preferred = []string{s.Settings.WithPort(settings.Loopback).String()}
		}
		if s.Cluster != nil {
			preferred = append(preferred, s.Cluster.Renewer().Servers()...)
		}
		return preferred
	}
	return lifecycle.Service{Name: "api-failover", Purpose: "forwards " + at.String() + " to a healthy server", Run: func(ctx context.Context) error {
		err := listener.ServeFailover(ctx, at, s.Credentials.Store, servers, s.Agent.Log)
		if errors.Is(err, syscall.EADDRINUSE) {
			return fmt.Errorf("%w: free the port, or choose another with --loopback-api-port", err)
		}
		return err
	}}
}
