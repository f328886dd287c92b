package servicerules

import (
	"slices"

	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// dropIngressPorts removes the Service's fronts (the addresses and ports at which clients reach it) that would
// divert connections from an ingress proxy. The remaining external IPs go into UnlessLocal for the kernel to
// check, because the host can get an address at any time.
func dropIngressPorts(rules *ruleset.Service, w netproxy.Work, node string) {
	ingressReserves := func(n ingressnet.Node, port uint16) bool { return w.IngressClaim.Keeps(n, port, w.Service.Namespace) }
	localNode := w.IngressNodes[node]
	if ingressReserves(localNode, rules.Check.Port) { // the Service's healthCheckNodePort
		rules.Check = ruleset.HealthCheck{}
	}
	for i := range rules.Ports {
		port := &rules.Ports[i]
		port.Fronts = slices.DeleteFunc(port.Fronts, func(f ruleset.Front) bool {
			addr := f.Addr.IP()
			switch {
			case port.Proto != ruleset.TCP, f.Way == ruleset.Inside, f.Way == ruleset.InsideLocal, gatewayapi.PortProtocol(f.Port) == "":
				return false // not TCP, a cluster IP, or a port that the ingress never serves
			case addr.IsUnspecified(): // a node port
				return ingressReserves(localNode, f.Port)
			}
			for _, n := range w.IngressNodes {
				// n.Floating lists only the floating IPs of the ingress and of Gateways, which are always reserved.
				if slices.Contains(n.Floating, addr) || ingressReserves(n, f.Port) && n.Covers(w.Service, addr) {
					return true
				}
			}
			if ingressReserves(localNode, f.Port) && ingressnet.IsExternalIP(w.Service, addr) {
				port.UnlessLocal = append(port.UnlessLocal, f.Addr)
			}
			return false
		})
	}
}
