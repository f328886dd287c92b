package actors

import (
	"time"

	"github.com/troupe-sh/troupe/actors/node/proxy"
	"github.com/troupe-sh/troupe/actors/node/servicerules"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// ruleLag is how long another node can take to receive a commit and update its Service rules.
const ruleLag = 250 * time.Millisecond

// proxyConfig configures the actor that maintains the nftables rules for Services, as kube-proxy does.
func (d NodeDeps) proxyConfig() proxy.Config {
	c := proxy.Config{
		Kernel: d.Kernel, Log: d.Log, Feed: d.Feed, Checks: d.Checks, Sites: d.Sites, Connections: d.Connections, Service: servicerules.New(d.Node),
		Table: d.Table, Env: d.serviceEnv(clusternet.IPv4), Table6: d.Table6, Env6: d.serviceEnv(clusternet.IPv6), ClusterDNSPort: d.ClusterDNSPort,
	}
	if d.Joined { // only a member of a multi-node cluster has other nodes to wait for
		c.Others = ruleLag
	}
	return c
}

// serviceEnv returns the node's settings on which the Service rules of one IP family depend.
func (d NodeDeps) serviceEnv(f clusternet.Family) ruleset.Env {
	ranges := d.Ranges().Of(f)
	env := ruleset.Env{
		Node: d.Node, Family: f, ServiceCIDR: ranges.Services, ClusterCIDR: ranges.Pods, Agents: api.AgentPorts(d.Annotations[api.AddressAnnotation]),
		CNI: d.CNI, OtherProxy: d.NoServiceRules,
	}
	if f == clusternet.IPv4 {
		env.Public = d.Public
		env.Private = d.Private
		env.DNS = d.DNSListener
		env.Localhost = d.LocalhostNodePorts
		env.OtherPolicies = d.OtherPolicies
	}
	return env
}
