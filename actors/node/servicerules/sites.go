package servicerules

import (
	"slices"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// dropRemote removes the load balancer addresses and external IPs that are private to another site.
func dropRemote(rules ruleset.Service, sites mesh.Sites) {
	for i := range rules.Ports {
		port := &rules.Ports[i]
		port.Fronts = slices.DeleteFunc(port.Fronts, func(f ruleset.Front) bool {
			isClusterIP := f.Way == ruleset.Inside || f.Way == ruleset.InsideLocal
			return !isClusterIP && sites.IsRemote(f.Addr.IP())
		})
	}
}
