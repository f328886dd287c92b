package ruleset

import (
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// tunnelPortChain filters the datagrams whose destination port is that of the VXLAN tunnel.
const tunnelPortChain = "tunnel-port"

// addTunnelGuard drops the datagrams that pods and Services would deliver to a node's VXLAN port. The
// kernel unpacks them whatever their source, and the inner packet can claim any pod's address.
//
// The sender's node must drop them, because after masquerading they look like its own tunnel traffic.
// It does not know every address of the other nodes, so only pods remain reachable at that port.
func (e Env) addTunnelGuard(r Rules) {
	multiNode := len(e.Agents) > 0                 // only then are there ports for traffic between agents
	if !multiNode || e.Family != clusternet.IPv4 { // the tunnel has no IPv6 socket
		return
	}
	r.Chains[TunnelGuard.String()] = Chain{TunnelGuard, []Rule{rule(Over{UDP}, ToPort{api.TunnelPort}, Goto{tunnelPortChain})}}
	if e.ClusterCIDR.IsValid() {
		r.append(tunnelPortChain, To{Prefix: e.ClusterCIDR}, ToMachine{Not: true}, Return{}) // to a pod
		r.append(tunnelPortChain, To{Prefix: e.ClusterCIDR}, Drop{})                         // this node's address in the pod network
		r.append(tunnelPortChain, From{Prefix: e.ClusterCIDR}, Drop{})
	}
	r.append(tunnelPortChain, FromPodLink{}, Drop{}) // with a forged source
	// Every connection to a Service has one of these two tags in its conntrack mark.
	r.append(tunnelPortChain, Tagged{Plain}, Drop{}) // a Service whose endpoint is a node
	r.append(tunnelPortChain, Tagged{Masked}, Drop{})
}
