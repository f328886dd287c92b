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
// reached. The first source that has an address wins: the node's claim, its open connection, the members,
// then n itself. Another node can be at that address, so the caller must verify which one responds.
func (p *Provider) Locate(n *corev1.Node) string {
	machine := n.Annotations[pki.MachineAnnotation]
	if p.config.MovedTo != nil {
		if claimed := p.config.MovedTo(n.Name, machine); claimed.IsValid() {
			return claimed.String()
		}
	}
	var connected, listed string
	if p.config.Connected != nil {
		connected = p.config.Connected(n.Name)
	}
	members := p.Members()
	i, found := slices.BinarySearchFunc(members, n.Name, func(m membership.Member, name string) int { return cmp.Compare(m.Node, name) })
	if found && members[i].Machine == machine {
		listed = members[i].TLS
	}
	return cmp.Or(connected, listed, api.AddressOf(n))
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
