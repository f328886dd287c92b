package meshplan

import (
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/api/mesh"
)

// This file finds the UDP endpoints at which to try a WireGuard handshake with a peer.

// candidates returns the endpoints at which a peer may be, the most promising first: where it was found but
// has not announced itself, on a network of this host, at its announced endpoints, at its public addresses,
// and in a routed private network.
func (p *Plan) candidates(l *link) (all []netip.AddrPort) {
	add := func(addr netip.Addr, port uint16) {
		if at := netip.AddrPortFrom(addr, port); p.canSendTo(addr) && !slices.Contains(all, at) {
			all = append(all, at)
		}
	}
	addNetworks := func(matches func(netip.Addr) bool) {
		for _, network := range l.Networks {
			if matches(network.Addr()) {
				add(network.Addr(), l.Port)
			}
		}
	}
	addNetworks(p.onLink)
	for _, e := range endpoints(l.Announcement) {
		for _, addr := range append([]netip.Addr{e.Addr}, p.resolvedNames[e.Name]...) {
			add(addr, e.Port)
		}
	}
	addNetworks(mesh.IsPublic)
	if l.Server {
		for _, addr := range p.serverHints {
			add(addr, l.Port)
		}
	}
	addNetworks(netip.Addr.IsValid)
	announced := len(all)
	for _, addr := range p.foundAt[l.Node] {
		add(addr, l.Port)
	}
	return slices.Concat(all[announced:], all[:announced])
}

func endpoints(a mesh.Announcement) (all []mesh.Endpoint) {
	for _, text := range a.Endpoints {
		if e, err := mesh.ParseEndpoint(text, a.Port); err == nil {
			all = append(all, e)
		}
	}
	return all
}

// canSendTo excludes this host's own addresses, which a peer behind another NAT can have too,
// addresses inside the mesh, and IPv6 on a host without it.
func (p *Plan) canSendTo(addr netip.Addr) bool {
	own := p.self.Networks
	return addr.IsGlobalUnicast() && p.byAddr[addr] == nil &&
		!slices.ContainsFunc(own, func(n netip.Prefix) bool { return n.Addr() == addr }) &&
		slices.ContainsFunc(own, func(n netip.Prefix) bool { return n.Addr().Is4() == addr.Is4() })
}

func (p *Plan) onLink(addr netip.Addr) bool {
	return slices.ContainsFunc(p.self.Networks, func(n netip.Prefix) bool { return n.Contains(addr) })
}

// Names returns the DNS names in the endpoints of the peers to which there is no link, sorted.
func (p *Plan) Names() (names []string) {
	for _, l := range p.links {
		for _, e := range endpoints(l.Announcement) {
			if !l.up && e.Name != "" {
				names = append(names, e.Name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Resolved records the addresses of one of [Plan.Names].
func (p *Plan) Resolved(name string, addrs []netip.Addr) {
	p.resolvedNames[name] = addrs[:min(len(addrs), mesh.MaxAddresses)]
}

// Hint adds an address at which a server may be, as from "troupe reconnect".
func (p *Plan) Hint(addr netip.Addr) {
	p.serverHints = prependNew(p.serverHints, addr, mesh.MaxAddresses)
}

// Found records an address at which a node has responded outside the mesh. A node that has moved needs
// the mesh to announce its new address.
func (p *Plan) Found(node string, addr netip.Addr) {
	const limit = 3 // an outdated address delays the attempts at the others
	p.foundAt[node] = prependNew(p.foundAt[node], addr, limit)
}

// prependNew adds addr to the front of a list that lacks it, and drops the oldest addresses beyond limit.
func prependNew(list []netip.Addr, addr netip.Addr, limit int) []netip.Addr {
	if slices.Contains(list, addr) {
		return list
	}
	return append([]netip.Addr{addr}, list[:min(len(list), limit-1)]...)
}

// Learned returns the endpoints that worked last, by node.
func (p *Plan) Learned() map[string]netip.AddrPort {
	learned := map[string]netip.AddrPort{}
	for name, l := range p.links {
		if l.lastGoodEndpoint.IsValid() && l.removedAt.IsZero() {
			learned[name] = l.lastGoodEndpoint
		}
	}
	return learned
}

// Nearby returns the servers that this node last reached at their own address on a private network.
func (p *Plan) Nearby() (servers []string) {
	for _, l := range p.sortedLinks() {
		addr, own := l.lastGoodAddress()
		if l.Server && l.removedAt.IsZero() && own && (addr.IsPrivate() || p.onLink(addr)) {
			servers = append(servers, l.Node)
		}
	}
	return servers
}
