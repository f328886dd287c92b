package servicerules

import (
	"slices"

	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// dropIngressPorts keeps a Service from hijacking the ingress. The kernel applies Service rules before it delivers a
// packet to the proxy's socket, so a Service with a node's address as its external IP and port 443 would get that
// node's HTTPS traffic. This removes such fronts, the addresses and ports at which clients reach the Service, from
// the rules of the local node.
func dropIngressPorts(rules *ruleset.Service, w netproxy.Work, node string) {
	// Keeps is true if the port is reserved for the ingress on n, and the Service's namespace is not exempt.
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
			// Check every node, because these rules would also divert local clients of another node's proxy. Covers
			// is true if n's proxy serves at addr.
			for _, n := range w.IngressNodes {
				// n.Floating lists only the floating IPs of the ingress and of Gateways, which are always reserved.
				if slices.Contains(n.Floating, addr) || ingressReserves(n, f.Port) && n.Covers(w.Service, addr) {
					return true
				}
			}
			// No node is known to have this external IP, but this host could get it at any time. UnlessLocal makes
			// the kernel forward it to the Service only while it is not a local address.
			if ingressReserves(localNode, f.Port) && ingressnet.IsExternalIP(w.Service, addr) {
				port.UnlessLocal = append(port.UnlessLocal, f.Addr)
			}
			return false
		})
	}
}
