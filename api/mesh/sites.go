package mesh

import (
	"net/netip"
	"slices"
)

// Sites divides the nodes' networks as one node sees them. Each prefix is a node's address with the
// length of its subnet. In the zero value, no address is remote.
type Sites struct {
	Local  []netip.Prefix // of this node, and of the nodes that it reaches over a private network
	Remote []netip.Prefix // of the other nodes
}

// IsRemote reports whether addr is a private address of another site. At this site, it can belong to an unrelated host.
func (s Sites) IsRemote(addr netip.Addr) bool {
	isNode := func(p netip.Prefix) bool { return p.Addr() == addr }
	inSubnet := func(p netip.Prefix) bool { return p.Contains(addr) }
	switch {
	case !addr.IsGlobalUnicast(), IsPublic(addr), slices.ContainsFunc(s.Local, isNode):
		return false
	case slices.ContainsFunc(s.Remote, isNode):
		return true
	}
	return slices.ContainsFunc(s.Remote, inSubnet) && !slices.ContainsFunc(s.Local, inSubnet)
}

// Conflicts returns s with only those remote addresses that are a node's and lie in a local subnet.
func (s Sites) Conflicts() Sites {
	conflicts := Sites{Local: s.Local}
	for _, remote := range s.Remote {
		if addr := remote.Addr(); slices.ContainsFunc(s.Local, func(p netip.Prefix) bool { return p.Contains(addr) }) {
			conflicts.Remote = append(conflicts.Remote, netip.PrefixFrom(addr, addr.BitLen()))
		}
	}
	return conflicts
}

// Equal reports whether s and other are the same.
func (s Sites) Equal(other Sites) bool {
	return slices.Equal(s.Local, other.Local) && slices.Equal(s.Remote, other.Remote)
}
