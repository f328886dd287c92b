package actors

import (
	"github.com/troupe-sh/troupe/actors/node/firewall"
	"github.com/troupe-sh/troupe/actors/node/policies"
	"github.com/troupe-sh/troupe/netproxy"
)

func (d NodeDeps) policies() policies.Config {
	c := policies.Config{
		Kernel: d.Kernel, Log: d.Log, Node: d.Node, Registry: d.Registry, Feed: d.Feed, Runtime: d.Runtime,
		Filter: d.Filter, Filter6: d.Filter6, Links: d.LinkFilter, Disabled: d.NoNetworkPolicies,
	}
	if !d.CNI {
		c.Mapping = d.Mapping()
	}
	return c
}

func (d NodeDeps) firewall() firewall.Config {
	return firewall.Config{
		Kernel: d.Kernel, Log: d.Log, Firewalls: d.Firewalls, Feed: d.Feed, Machine: d.PID(MachinePath),
		Passage: netproxy.Passage{Pods: d.Pods, Pods6: d.Pods6, DNS: d.Machine.ClusterDNS},
	}
}
