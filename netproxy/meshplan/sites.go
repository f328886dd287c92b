package meshplan

import (
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/api/mesh"
)

// Sites returns the networks of this site and of the others. Equal subnets prove nothing, so a peer
// is remote until it has responded at one of its own private or on-link addresses.
func (p *Plan) Sites() mesh.Sites {
	sites := mesh.Sites{Local: slices.Clone(p.self.Networks)}
	for _, e := range endpoints(p.self.Announcement) { // a NAT translates them to this node
		if e.Addr.IsValid() {
			sites.Local = append(sites.Local, netip.PrefixFrom(e.Addr, e.Addr.BitLen()))
		}
	}
	for _, l := range p.sortedLinks() {
		if addr, own := l.lastGoodAddress(); own && (!mesh.IsPublic(addr) || p.onLink(addr)) {
			sites.Local = append(sites.Local, l.Networks...)
		} else {
			sites.Remote = append(sites.Remote, l.Networks...)
		}
	}
	return sites
}

// lastGoodAddress returns the address at which the link was last up, and whether the peer's host has it.
func (l *link) lastGoodAddress() (addr netip.Addr, own bool) {
	addr = l.lastGoodEndpoint.Addr()
	return addr, slices.ContainsFunc(l.Networks, func(n netip.Prefix) bool { return n.Addr() == addr })
}
