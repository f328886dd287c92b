package actors

import (
	"github.com/troupe-sh/troupe/actors/node/firewall"
	"github.com/troupe-sh/troupe/actors/node/policies"
	"github.com/troupe-sh/troupe/netproxy"
)

func (d MachineDeps) policies() policies.Config {
	return policies.Config{Kernel: d.Kernel, Log: d.Log, Node: d.Node, Feed: d.Feed, Runtime: d.Runtime, Filter: d.Filter}
}

func (d MachineDeps) firewall() firewall.Config {
	return firewall.Config{
		Kernel: d.Kernel, Log: d.Log, Firewalls: d.Firewalls, Feed: d.Feed, Machine: d.PID(MachinePath),
		Passage: netproxy.Passage{Pods: d.Pods, DNS: d.Machine.ClusterDNS},
	}
}
