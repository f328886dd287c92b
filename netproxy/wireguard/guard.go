package wireguard

import (
	"github.com/google/nftables"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// clusterLinks are the interfaces on which pod traffic needs no further encryption, the busiest first.
var clusterLinks = []string{container.LinkPrefix + "*", pathset.MeshName, "lo"}

// chains returns the content of one family's table.
func (n Network) chains(f clusternet.Family) []chain {
	pods := clusternet.Select(f, n.Cluster, n.Cluster6)
	// Peers accept only sources in this node's pod CIDR, but a host process can bind any of the host's addresses.
	// Forwarded packets are left alone, because NetworkPolicies would take them for the node's own.
	hostSource := chain{
		name: "host-source", kind: nftables.ChainTypeNAT, hook: nftables.ChainHookPostrouting, priority: *nftables.ChainPriorityNATSource + 1,
		rules: []rule{{notFrom(pods), leavesBy(pathset.MeshName), fromHost, masquerade}},
	}
	// Before any translation, clients of node ports and replies to masqueraded pods have the host as their destination.
	inbound := chain{name: "inbound", kind: nftables.ChainTypeFilter, hook: nftables.ChainHookPrerouting, priority: *nftables.ChainPriorityRaw}
	// The mesh's routes are not enough, because another program's routing rule can override them.
	outbound := chain{name: "outbound", kind: nftables.ChainTypeFilter, hook: nftables.ChainHookPostrouting, priority: *nftables.ChainPriorityFilter}
	if !n.Exclusive {
		return []chain{hostSource, inbound, outbound}
	}
	for _, link := range clusterLinks {
		inbound.add(arrivesOn(link), accept)
		outbound.add(leavesBy(link), accept)
	}
	inbound.add(from(pods), drop)
	for _, clients := range n.ExternalClients {
		if f.Has(clients.Addr()) {
			inbound.add(from(clients), accept)
		}
	}
	// Where the host's network overlaps a range, the host must stay online, and clients of node ports must get replies.
	inbound.add(to(pods), notToInterface, drop)
	outbound.add(to(pods), drop)
	if services := clusternet.Select(f, n.Services, n.Services6); services.IsValid() {
		inbound.add(to(services), notToInterface, drop)
		outbound.add(to(services), isReply, accept)
		outbound.add(to(services), drop)
	}
	return []chain{hostSource, inbound, outbound}
}
