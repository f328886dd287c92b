package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// newDiscovery returns the provider of members: the Node objects, and Consul if it is configured.
func (c *Cluster) newDiscovery() (_ *discovery.Provider, err error) {
	config := discovery.Config{Self: c.self(), Seeds: c.seeds, MovedTo: c.movedTo, Log: c.log}
	config.Connected = func(node string) string { return tlsAddressOf(c.members.Caller(node)) }
	if c.settings.Consul != "" {
		consulConfig := c.consulConfig()
		consulConfig.Self, consulConfig.Known, consulConfig.Client = c.self(), filepath.Join(c.settings.DataDir, datadir.ConsulMembersFile), c.memberTLSConfig
		if c.consulProvider, err = consul.New(consulConfig); err != nil {
			return nil, err
		}
		config.Directory, config.ListedServers = c.consulProvider, c.consulProvider.Servers
	}
	return discovery.New(config), nil
}

// removeConsulCache deletes the cached list of Consul's members once Consul is no longer configured.
func (c *Cluster) removeConsulCache() error {
	o := c.settings
	file := filepath.Join(o.DataDir, datadir.ConsulMembersFile)
	if _, err := os.Stat(file); err != nil || o.Consul != "" {
		return nil
	}
	c.log.Info("this node no longer uses Consul; it finds the other nodes through their Node objects")
	return os.Remove(file)
}

// consulConfig configures requests to Consul.
func (c *Cluster) consulConfig() consul.Config {
	o := c.settings
	return consul.Config{
		Address: o.Consul, TokenFile: o.ConsulToken, CA: o.ConsulCA, Cert: o.ConsulCert, Key: o.ConsulKey, ServerName: o.ConsulServerName,
		Name: o.Cluster, Self: membership.Member{Node: o.Name, Machine: c.store.Machine()}, Log: c.log,
	}
}

// checkNameUnused fails if Consul lists a cluster with the name of the one that this node is
// about to create. Without Consul, names need not be unique.
func (c *Cluster) checkNameUnused(ctx context.Context) error {
	config := c.settings
	if config.Consul == "" {
		return nil
	}
	found, err := consul.Begin(ctx, c.consulConfig())
	if consul.IsMisconfigured(err) || errors.Is(err, consul.ErrBegun) {
		return err
	}
	if err != nil {
		return fmt.Errorf("%w; a new cluster is created only if Consul confirms that the name is unused: start Consul, or correct --consul", err)
	}
	if _, err := os.Stat(filepath.Join(config.DataDir, datadir.JournalDir)); err == nil {
		// A server that gets a new CA may still be registered under its old key.
		found = slices.DeleteFunc(found, func(m membership.Member) bool { return m.Node == config.Name && m.TLS == c.listenAddress(config.Port) })
	}
	if len(found) > 0 {
		return fmt.Errorf("cluster %s already exists, with node %s at %s: to join it, run \"troupe token create\" on one of its servers and pass the token to --join; to create another cluster, choose another --cluster", config.Cluster, found[0].Node, found[0].TLS)
	}
	return nil
}

// joinServers returns the addresses at which a new node asks to join: the servers in Consul, which
// are more recent, then those in the token.
func (c *Cluster) joinServers(ctx context.Context, token pki.Token) ([]string, error) {
	if c.settings.Consul == "" {
		return token.Servers(), nil
	}
	servers, err := c.serversInConsul(ctx)
	if err != nil {
		if consul.IsMisconfigured(err) || len(token.Servers()) == 0 {
			return nil, err
		}
		c.log.Warn("found no server through Consul; trying the addresses in the join token", "error", err)
	}
	for _, address := range token.Servers() {
		if !slices.Contains(servers, address) {
			servers = append(servers, address)
		}
	}
	return servers, nil
}

// serversInConsul returns the join addresses of the registered servers, or an error if there are none.
func (c *Cluster) serversInConsul(ctx context.Context) (servers []string, err error) {
	o := c.settings
	found, err := consul.Find(ctx, c.consulConfig())
	if err != nil {
		return nil, err
	}
	for _, m := range found {
		if m.Is(membership.Server) {
			servers = append(servers, cmp.Or(m.Outside, m.TLS))
		}
	}
	if len(servers) == 0 {
		return nil, fmt.Errorf("no server of cluster %s is registered in Consul at %s: check that the first server is running (it starts without --join), and check --consul", o.Cluster, o.Consul)
	}
	return servers, nil
}

// tokenServers returns the addresses for a join token. This server comes first, because it
// is certainly up. Only with the WireGuard mesh can a node join through a NAT.
func (c *Cluster) tokenServers() []netip.AddrPort {
	own := c.JoinAddress()
	public, all := discovery.ServerAddresses(c.Hub().Snapshot(), c.log)
	if c.meshAddress.IsValid() {
		all = append(public, all...)
		slices.SortStableFunc(all, func(a, b netip.AddrPort) int { return cmp.Compare(rankForJoin(a), rankForJoin(b)) })
	}
	return slices.Insert(slices.DeleteFunc(all, func(at netip.AddrPort) bool { return at == own }), 0, own)
}

// rankForJoin puts public addresses first, because a token has room for only a few.
func rankForJoin(at netip.AddrPort) int {
	if mesh.IsPublic(at.Addr()) {
		return 0
	}
	return 1
}

// JoinAddress returns the TLS address at which a new node reaches this server.
func (c *Cluster) JoinAddress() netip.AddrPort {
	if c.meshAddress.IsValid() && c.public.IsValid() {
		return c.settings.WithPort(c.public)
	}
	return c.settings.WithPort(c.address)
}

// clientServers returns the addresses for a kubeconfig of a multi-node cluster.
func (c *Cluster) clientServers() []netip.AddrPort {
	public, internal := discovery.ServerAddresses(c.Hub().Snapshot(), c.log)
	return append(public, internal...)
}
