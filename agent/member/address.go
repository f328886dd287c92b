package member

import (
	"context"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/nodemesh"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/runtime/host"
)

// selectAddress selects the host's own address. A join can still change it.
func (c *Cluster) selectAddress(ctx context.Context, saved nodemesh.Saved) error {
	config := c.settings
	c.address = saved.Address
	if !c.address.IsValid() {
		last, _ := netip.ParseAddrPort(datadir.LastAddress(config)) // a new node has none
		c.address = last.Addr()
	}
	addresses, err := c.FindAddresses(ctx)
	if err != nil {
		return err
	}
	c.address, c.public = addresses.Own, addresses.Public
	// c.public is an advertised address that the host lacks, which is acceptable only behind NAT. Seeds are the
	// saved addresses of the servers. With the WireGuard mesh, they include both addresses of a server behind NAT.
	// If they have only c.public, this server has listened there before, so it is not a NAT's address.
	isSeed := func(addr netip.Addr) bool {
		return slices.Contains(c.seeds.Addresses(), config.WithPort(addr).String())
	}
	knownOnlyByPublic := isSeed(c.public) && !isSeed(c.address)
	return addresses.CheckNAT(knownOnlyByPublic)
}

// FindAddresses resolves --advertise. Without it, a node keeps its address for as long as the host
// has it. It then takes the one from which it reaches the servers, or else that of the default route.
func (c *Cluster) FindAddresses(ctx context.Context) (settings.Addresses, error) {
	if c.settings.Address.IsValid() {
		return c.settings.FindAddresses(ctx)
	}
	candidates := []netip.Addr{c.address}
	for _, seed := range c.seeds.Addresses() {
		if at, err := netip.ParseAddrPort(seed); err == nil {
			candidates = append(candidates, host.SourceFor(at.Addr()))
		}
	}
	own, err := firstLocalAddress(candidates...)
	if err != nil || own.IsValid() {
		return settings.Addresses{Own: own}, err
	}
	return c.settings.FindAddresses(ctx)
}

// firstLocalAddress returns the first candidate that is on one of the host's interfaces, and not Troupe's.
func firstLocalAddress(candidates ...netip.Addr) (netip.Addr, error) {
	all, err := host.Addresses()
	for _, addr := range candidates {
		if slices.ContainsFunc(all, func(n host.Network) bool { return n.Prefix.Addr() == addr }) {
			return addr, nil
		}
	}
	return netip.Addr{}, err
}

// adoptSourceAddress implements [join.Options.Locate]. Unless --advertise is set, the node takes the local
// address from which it has reached a server. The result is the node's TLS address.
func (c *Cluster) adoptSourceAddress(source netip.Addr) (netip.AddrPort, error) {
	own, err := firstLocalAddress(source)
	if own.IsValid() && !c.settings.Address.IsValid() {
		c.address = own
	}
	return c.settings.WithPort(c.address), err
}
