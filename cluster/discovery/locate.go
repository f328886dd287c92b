package discovery

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// Locate returns the current TLS address of n, which a node that has moved cannot publish until it is
// reached. Another node can be at that address, so the caller must verify which one responds.
func (p *Provider) Locate(n *corev1.Node) string {
	known := p.memberNamed(n.Name)
	if machine := n.Annotations[pki.MachineAnnotation]; known.Machine != machine {
		known = membership.Member{Node: n.Name, Machine: machine}
	}
	var connected string
	if p.config.Connected != nil {
		connected = p.config.Connected(n.Name)
	}
	return cmp.Or(p.locate(known, connected, func(m membership.Member) string { return m.TLS }), api.AddressOf(n))
}

// LocateActors implements [membership.Locator].
func (p *Provider) LocateActors(node, connected string) string {
	return p.locate(p.memberNamed(node), connected, func(m membership.Member) string { return m.Address })
}

// locate ranks the sources of m's address: its open connection, which is authenticated, its claim, then
// the member list. addressOf selects the TLS address or the one for actor messages.
func (p *Provider) locate(m membership.Member, connected string, addressOf func(membership.Member) string) string {
	if connected != "" {
		return connected
	}
	isPeer := m.Machine != "" && m.Machine != p.config.Self.Machine
	if isPeer && p.config.MovedTo != nil {
		if claimed := p.config.MovedTo(m.Node, m.Machine); claimed.IsValid() {
			m = node{address: claimed}.member(m.Cluster)
		}
	}
	return addressOf(m)
}

// memberNamed returns the zero Member if the node is unknown.
func (p *Provider) memberNamed(name string) membership.Member {
	members := p.Members()
	i, found := slices.BinarySearchFunc(members, name, func(m membership.Member, name string) int { return cmp.Compare(m.Node, name) })
	if !found {
		return membership.Member{}
	}
	return members[i]
}

// UnknownServers returns the TLS addresses of servers that only the directory has. A server that has moved
// cannot reach a node behind NAT, so that node must query these addresses.
func (p *Provider) UnknownServers() []string {
	if p.config.ListedServers == nil {
		return nil
	}
	known := p.config.Seeds.Addresses()
	return slices.DeleteFunc(union(p.config.ListedServers()), func(address string) bool { return slices.Contains(known, address) })
}
