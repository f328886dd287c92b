package server

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/dns/custom"
)

// routes maps domains to their forwarders. It always has [custom.Root].
type routes map[string]*forwarder

// newRoutes returns forwarders that share an empty cache. The host's resolvers get all names that
// upstreams does not cover.
func newRoutes(c Config, upstreams custom.Upstreams, m *metrics) *routes {
	domains := custom.Upstreams{custom.Root: c.Upstreams()}
	maps.Copy(domains, upstreams)
	self := []string{c.Addr.String(), netip.AddrPortFrom(c.Addr.Addr(), 53).String()} // port 53 is translated to this server too
	all := routes{}
	shared := newCache()
	for domain, addrs := range domains {
		f := &forwarder{
			domain: domain, configured: addrs, cache: shared, metrics: m, log: c.Log,
			flights: map[question]*flight{}, loops: loopDetector{probes: map[string]probe{}},
		}
		for _, addr := range addrs {
			if !slices.Contains(self, addr) {
				f.upstreams = append(f.upstreams, &upstream{addr: addr})
			}
		}
		all[domain] = f
	}
	return &all
}

// find returns the forwarder of the longest domain that contains name.
func (r routes) find(name string) (found *forwarder) {
	for domain := range custom.Domains(name) {
		if found = r[domain]; found != nil {
			break
		}
	}
	return found
}
