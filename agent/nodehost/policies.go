package nodehost

import (
	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/podlink"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// linkFilter implements [netproxy.LinkFilter].
type linkFilter struct {
	*nft.Links
	podlink.Inspector
}

// openPolicies creates the adapters that enforce NetworkPolicies and add allow rules to the host's firewalls.
func (n *Node) openPolicies(d *actors.MachineDeps) {
	d.Filter, d.Firewalls = nft.NewFilter(0), firewall.New(0)
	if n.Settings.Network.DualStack() {
		d.Filter6 = nft.NewFilterOf(0, clusternet.IPv6)
	}
	if n.Settings.Network.CNI {
		namespace := func(id string) string { return sandbox.NetworkNamespace(n.Settings.RunDir, id) }
		d.LinkFilter = linkFilter{nft.NewLinks(0), podlink.Inspector{Namespace: namespace}}
	}
}
