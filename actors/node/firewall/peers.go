package firewall

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/nodeaddress"
	"github.com/troupe-sh/troupe/cluster/feed"
)

// peers tracks the host addresses from which other nodes connect to this node's pods.
type peers struct {
	self   string
	byNode map[string][2]netip.Addr
}

// replaceAll applies a full list of Nodes.
func (p *peers) replaceAll(nodes []api.Object) {
	p.byNode = map[string][2]netip.Addr{}
	for _, n := range nodes {
		p.set(n.GetName(), n)
	}
}

// follow applies watch events, and reports whether an address has changed.
func (p *peers) follow(changes []feed.ObjectChange) (changed bool) {
	for _, c := range changes {
		before := p.byNode[c.Key.Name]
		p.set(c.Key.Name, c.Object)
		changed = changed || p.byNode[c.Key.Name] != before
	}
	return changed
}

// set omits the nodes of a WireGuard mesh. They connect from the pod network, and at this site their
// host addresses can belong to other hosts.
func (p *peers) set(name string, object api.Object) {
	delete(p.byNode, name)
	n, exists := object.(*corev1.Node)
	isMeshAddress := func(a corev1.NodeAddress) bool { return mesh.IsOwn(n, a) }
	if exists && name != p.self && !slices.ContainsFunc(n.Status.Addresses, isMeshAddress) {
		p.byNode[name] = [2]netip.Addr{nodeaddress.Host(n, clusternet.IPv4), nodeaddress.Host(n, clusternet.IPv6)}
	}
}

// addresses returns the distinct addresses in order.
func (p *peers) addresses() (all []netip.Addr) {
	for _, addrs := range p.byNode {
		all = append(all, addrs[:]...)
	}
	all = slices.DeleteFunc(all, func(a netip.Addr) bool { return !a.IsValid() })
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}
