package actors

import (
	"github.com/troupe-sh/troupe/actors/node/firewall"
	"github.com/troupe-sh/troupe/actors/node/policies"
	"github.com/troupe-sh/troupe/netproxy"
)

// policiesConfig configures the actor that enforces NetworkPolicies.
func (d NodeDeps) policiesConfig() policies.Config {
	c := policies.Config{
		Kernel: d.Kernel, Log: d.Log, Node: d.Node, Registry: d.Registry, Feed: d.Feed, Runtime: d.Runtime,
		Filter: d.Filter, Filter6: d.Filter6, Links: d.LinkFilter, Exemptions: d.SourceExemptions, Disabled: d.NoNetworkPolicies,
		OtherProxy: d.NoServiceRules,
	}
	if !d.CNI {
		c.Mapping = d.Mapping() // only the built-in pod network derives a pod's IPv6 address from its IPv4 address
	}
	return c
}

// firewallConfig configures the actor that adds allow rules to the host's firewalls. Passage is the traffic to
// allow.
func (d NodeDeps) firewallConfig() firewall.Config {
	return firewall.Config{
		Kernel: d.Kernel, Log: d.Log, Node: d.Node, Firewalls: d.Firewalls, Feed: d.Feed, Machine: d.PID(MachinePath),
		Passage: netproxy.Passage{Pods: d.Pods, Pods6: d.Pods6, DNS: d.Machine.ClusterDNS},
	}
}
