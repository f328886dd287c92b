package servicerules

import (
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// addLocalhost also serves each node port at 127.0.0.1, unless a host process listens there.
func addLocalhost(rules ruleset.Service, reserved api.Reserved) {
	for i := range rules.Ports {
		port := &rules.Ports[i]
		for _, f := range port.Fronts { // the addresses and ports at which clients reach the Service
			isNodePort := f.Addr == (ruleset.Addr{})
			if isNodePort && reserved.Conflict(ruleset.Localhost.IP(), protocols[port.Proto], int32(f.Port), nil) == api.NoConflict {
				port.Fronts = append(port.Fronts, ruleset.Front{Addr: ruleset.Localhost, Port: f.Port, Way: ruleset.Outside})
			}
		}
	}
}
