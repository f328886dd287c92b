package actors

import (
	"net/netip"

	"github.com/troupe-sh/troupe/actors/node/resolver"
	"github.com/troupe-sh/troupe/dns/zone"
)

// resolverConfig configures the actor that maintains the cluster DNS records.
func (d NodeDeps) resolverConfig() resolver.Config {
	return resolver.Config{Feed: d.Feed, DNS: d.DNS, Zone: zone.Options{
		Domain: d.Machine.ClusterDomain, Server: d.Machine.ClusterDNS, Own: []netip.Prefix{d.Services.Prefix, d.Pods, d.Services6, d.Pods6},
		OtherProxy: d.NoServiceRules,
	}}
}
