package nodehost

import (
	"context"
	"net/netip"

	"github.com/moby/sys/userns"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/healthcheck"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/podlink"
	"github.com/troupe-sh/troupe/netproxy/route"
)

// hostConnections implements the proxy actor's Connections.
type hostConnections struct{ nft.Connections }

// Silent probes the targets from the host's network.
func (hostConnections) Silent(ctx context.Context, targets []netip.AddrPort) map[netip.AddrPort]bool {
	return route.Silent(ctx, targets)
}

// openServiceRules creates the adapters that forward the traffic of Services.
func (n *Node) openServiceRules(d *actors.NodeDeps) {
	rules := netproxy.Measure(nft.New(0)) // 0: the agent's own network namespace
	if n.Settings.Network.DualStack() {
		d.Table6 = rules.Add(nft.NewOf(0, clusternet.IPv6))
	}
	n.Agent.Metrics.MustRegister(rules)
	d.Table = rules
	d.Connections = hostConnections{}
	d.Checks = healthcheck.New(n.Agent.Log)
	d.LocalhostNodePorts = n.rewritesLocalhost()
	d.OtherPolicies, d.ClusterDNSPort = n.rewritesDNSPort()
	if n.Settings.Network.CNI && !d.NoServiceRules {
		n.writes.bridgeFilterErr = podlink.FilterBridges(n.Settings.Network.Families())
		if n.writes.bridgeFilterErr != nil {
			n.Agent.Log.Warn("cannot turn on br_netfilter, so Services will not work between pods on one Linux bridge", "error", n.writes.bridgeFilterErr)
		}
	}
}

// rewritesDNSPort reports whether a plugin's policies see cluster DNS at port 53: always, or if the cluster has that
// default. Like the rules for 127.0.0.1, those for the port do not work in a user namespace.
func (n *Node) rewritesDNSPort() (always, byCluster bool) {
	s := n.Settings
	if s.NetworkPolicies {
		return false, false
	}
	always, byCluster = s.CNI.StandardDNSPort == config.True, s.CNI.StandardDNSPort == config.Unset && s.Network.CNI
	if (always || byCluster) && userns.RunningInUserNS() {
		n.Agent.Log.Warn("--cni-standard-dns-port has no effect in a user namespace: allow port 7453 in egress policies")
		return false, false
	}
	return always, byCluster
}

// rewritesLocalhost reports whether the table gets the rules for 127.0.0.1. They serve node ports there,
// or carry the host's DNS queries past another Service proxy. Recent kernels refuse these rules in a
// user namespace, and with them the whole table.
func (n *Node) rewritesLocalhost() bool {
	switch {
	case !n.Settings.ServiceRules:
		return !userns.RunningInUserNS()
	case !n.Settings.LocalhostNodePorts:
		return false
	case userns.RunningInUserNS():
		n.Agent.Log.Info("node ports are not served at localhost, because the agent runs in a user namespace")
		return false
	}
	return true
}
