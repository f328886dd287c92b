package servicerules

import (
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// addTranslated handles a node behind NAT, where traffic to its ExternalIP arrives at an internal address. Each
// front (address and port of the Service) at such an ExternalIP is also served at the internal address, unless
// the host needs that port.
func addTranslated(rules ruleset.Service, w netproxy.Work, node string) {
	nat := w.IngressNodes[node].NAT
	internal, ok := ruleset.AddrOf(nat.Internal)
	if !ok {
		return
	}
	for i := range rules.Ports {
		port := &rules.Ports[i]
		for _, f := range port.Fronts {
			if !slices.Contains(nat.External, f.Addr.IP()) {
				continue
			}
			alreadyServed := slices.ContainsFunc(port.Fronts, func(o ruleset.Front) bool { return o.Addr == internal && o.Port == f.Port })
			if !alreadyServed && w.Reserved[node].Conflict(nat.Internal, protocols[port.Proto], int32(f.Port), w.Slices) == api.NoConflict {
				port.Fronts = append(port.Fronts, ruleset.Front{Addr: internal, Port: f.Port, Way: f.Way})
			}
		}
	}
}
