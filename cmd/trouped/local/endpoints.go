package local

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"time"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/runtime/host"
)

const (
	listenRetry    = 10 * time.Second // after another program had the port
	maxConnections = 4000             // at each address of serveClients
)

var loopbackAddr = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// hostAddresses are the addresses at which others reach this host.
type hostAddresses struct {
	own    netip.Addr // on one of its interfaces
	public netip.Addr // that a NAT translates to own; invalid without NAT
}

// findAddresses resolves --advertise, whose default is the address of the default route.
func findAddresses(ctx context.Context, o *Settings) (hostAddresses, error) {
	if o.Address.IsValid() {
		private, err := host.New(o.DataDir, o.Address).Behind()
		if private.IsValid() && !private.IsLoopback() {
			return hostAddresses{own: private, public: o.Address}, err
		}
		return hostAddresses{own: o.Address}, err
	}
	facts, err := host.New(o.DataDir, netip.Addr{}).Facts(ctx)
	if err != nil {
		return hostAddresses{}, fmt.Errorf("inspect the host: %w", err)
	}
	if !facts.Addr.IsValid() || facts.Addr.IsLoopback() {
		return hostAddresses{}, errors.New("this host has no address that other nodes can reach: specify one with --advertise")
	}
	return hostAddresses{own: facts.Addr}, nil
}

// sharedAddressSpace (RFC 6598) is private in practice: VPNs use it.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// checkNAT refuses an advertised address that the host lacks, unless it can be a NAT's public
// address. A private one is mistyped, or its interface is not up yet; so is one at which this
// server has listened before. A member must not fall back to another network then.
func (a hostAddresses) checkNAT(listenedBefore bool) error {
	if a.public.IsPrivate() || sharedAddressSpace.Contains(a.public) || listenedBefore {
		return fmt.Errorf("--advertise %s: no network interface of this host has that address: specify a local address that the other nodes can reach, such as %s", a.public, a.own)
	}
	return nil
}

// extraSANs are the names that the settings add to a server's certificate.
func (s *Settings) extraSANs() []string {
	sans := config.List(s.TLSSANs)
	if s.Address.IsValid() {
		sans = append(sans, s.Address.String())
	}
	return sans
}

// withPort is the agent's TLS port at a.
func (s *Settings) withPort(a netip.Addr) netip.AddrPort {
	return netip.AddrPortFrom(a, uint16(s.Port))
}

// clientServers returns the addresses for a kubeconfig of a multi-node cluster.
func (c *cluster) clientServers() []netip.AddrPort {
	public, internal := discovery.ServerAddresses(c.process.hub().Snapshot(), c.process.log)
	return c.process.withFloatingAPI(append(public, internal...))
}

// serveClients serves the API over TLS at a further address until ctx ends. The host need not
// have the address yet. If another program has the port, the agent runs on and tries again.
func (p *process) serveClients(ctx context.Context, at netip.AddrPort, server func() *http.Server) {
	for logged := ""; ctx.Err() == nil; {
		err := p.listenAndServe(ctx, at, server())
		if err != nil && err.Error() != logged {
			logged = err.Error()
			p.log.Warn("cannot serve the API on a TLS address", "address", at, "for_pods", at == p.aloneAt(), "error", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(listenRetry):
		}
	}
}

func (p *process) listenAndServe(ctx context.Context, at netip.AddrPort, server *http.Server) error {
	l, err := listener.Listen(listener.Config{Listen: at.String(), Early: true, Store: p.store(), Limit: maxConnections, Clients: &p.requests, Log: p.log})
	if err != nil {
		return err
	}
	p.listening.Store(at, true)
	defer p.listening.Delete(at)
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	return errors.Join(l.Serve(server), l.Close())
}

// annotatePublicAddress adds this server's public address, or clears the one that it had.
func (c *cluster) annotatePublicAddress(annotations map[string]string) {
	o := c.process.settings
	if c.public.IsValid() {
		annotations[discovery.PublicAddressAnnotation] = o.withPort(c.public).String()
		return
	}
	if r, ok := c.process.hub().Get(api.Key{Resource: "nodes", Name: o.Name}); ok {
		if node, err := r.Object(); err == nil && node.GetAnnotations()[discovery.PublicAddressAnnotation] != "" {
			annotations[discovery.PublicAddressAnnotation] = ""
		}
	}
}
