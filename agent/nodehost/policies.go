package nodehost

import (
	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/nft"
)

// openPolicies creates the adapters that enforce NetworkPolicies and add allow rules to the host's firewalls.
func (n *Node) openPolicies(d *actors.MachineDeps) {
	d.Filter, d.Firewalls = nft.NewFilter(0), firewall.New(0)
}
