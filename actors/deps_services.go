package actors

import (
	"time"

	"github.com/troupe-sh/troupe/actors/node/proxy"
	"github.com/troupe-sh/troupe/actors/node/servicerules"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// ruleLag is how long another node can take to receive a commit and update its Service rules.
const ruleLag = 250 * time.Millisecond

func (d MachineDeps) proxy() proxy.Config {
	c := proxy.Config{
		Kernel: d.Kernel, Log: d.Log, Feed: d.Feed, Table: d.Table, Checks: d.Checks,
		Env: ruleset.Env{
			Node: d.Node, ServiceCIDR: d.Services.Prefix, ClusterCIDR: d.Pods, Agents: api.AgentPorts(d.Annotations[api.AddressAnnotation]),
			Public: d.Public, Private: d.Private, DNS: d.DNSListener, Localhost: d.LocalhostNodePorts,
		},
		Service: servicerules.New(d.Node),
	}
	if d.Joined {
		c.Others = ruleLag
	}
	return c
}
