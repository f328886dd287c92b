package consul

import (
	"cmp"
	"context"

	"github.com/troupe-sh/troupe/cluster/membership"
)

// Rendezvous finds the servers for a node that is waiting to be accepted at a new address.
// The node may be a clone, so it must not touch the registration of its original.
type Rendezvous struct{ consul *agentClient }

// NewRendezvous returns a Rendezvous for the node c.Self. It sends no request.
func NewRendezvous(c Config) (*Rendezvous, error) {
	c.Self.Machine += "-at-" + c.Self.TLS // gives the registration its own ID
	a, err := newAgentClient(c)
	return &Rendezvous{a}, err
}

// Servers returns the TLS addresses of the registered servers, including those that are waiting too.
// They are outside any WireGuard mesh, which a node that has moved may be unable to use.
func (r *Rendezvous) Servers(ctx context.Context) ([]string, error) {
	if self := r.consul.config.Self; self.Is(membership.Server) {
		if err := r.consul.announce(ctx, map[string]string{metaMoving: self.TLS}); err != nil {
			return nil, err
		}
	}
	all, err := r.consul.read(ctx, blockingQuery, 0, readEvery)
	return all.serverAddresses(), err
}

// Servers is [Rendezvous.Servers] for a member, as of Consul's last response. The result is shared.
func (p *Provider) Servers() []string { return *p.servers.Load() }

func (l listing) serverAddresses() []string {
	servers := l.movingServers
	for _, m := range healthyMembers(l.records) {
		if m.Is(membership.Server) {
			servers = append(servers, cmp.Or(m.Outside, m.TLS))
		}
	}
	return servers
}

// Close removes the registration.
func (r *Rendezvous) Close() {
	_ = r.consul.deregister(context.Background()) // otherwise it expires
	r.consul.close()
}
