package servicerules

import (
	"slices"

	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// dropIngressPorts removes the fronts that would divert connections from an ingress proxy.
// The kernel checks the remaining external IPs, because the host can get an address at any time.
func dropIngressPorts(rules *ruleset.Service, w netproxy.Work, node string) {
	keeps := func(n ingressnet.Node, port uint16) bool { return w.IngressClaim.Keeps(n, port, w.Service.Namespace) }
	own := w.IngressNodes[node]
	if keeps(own, rules.Check.Port) {
		rules.Check = ruleset.HealthCheck{}
	}
	for i := range rules.Ports {
		port := &rules.Ports[i]
		port.Fronts = slices.DeleteFunc(port.Fronts, func(f ruleset.Front) bool {
			addr := f.Addr.IP()
			switch {
			case port.Proto != ruleset.TCP, f.Way == ruleset.Inside, f.Way == ruleset.InsideLocal, gatewayapi.PortProtocol(f.Port) == "":
				return false
			case addr.IsUnspecified():
				return keeps(own, f.Port)
			}
			for _, n := range w.IngressNodes {
				if slices.Contains(n.Floating, addr) || keeps(n, f.Port) && n.Covers(w.Service, addr) {
					return true
				}
			}
			if keeps(own, f.Port) && ingressnet.IsExternalIP(w.Service, addr) {
				port.UnlessLocal = append(port.UnlessLocal, f.Addr)
			}
			return false
		})
	}
}
