package ruleset

import (
	"fmt"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// tunnelPortChain filters the datagrams whose destination port is that of the VXLAN tunnel.
const tunnelPortChain = "tunnel-port"

// MasqueradedTo matches a client's packets whose source was translated, and now has this port.
type MasqueradedTo struct{ Port uint16 }

func (MasqueradedTo) statement() {}

func (s MasqueradedTo) String() string {
	return fmt.Sprintf("th sport %d ct direction != reply ct status snat", s.Port)
}

// addTunnelGuard drops the datagrams that pods and Services would deliver to a node's VXLAN port. The
// kernel unpacks them whatever their source, and the inner packet can claim any pod's address.
//
// The sender's node must drop them, because after masquerading they look like its own tunnel traffic.
// It does not know every address of the other nodes, so only pods remain reachable at that port.
//
// Replies pass, because a client can have any source port. A node must therefore never masquerade a connection
// to that port: the replies would reach its tunnel once its conntrack entry had expired.
func (e Env) addTunnelGuard(r Rules) {
	multiNode := len(e.Agents) > 0                 // only then are there ports for traffic between agents
	if !multiNode || e.Family != clusternet.IPv4 { // the tunnel has no IPv6 socket
		return
	}
	r.Chains[TunnelGuard.String()] = Chain{TunnelGuard, []Rule{rule(Over{UDP}, ToPort{api.TunnelPort}, Goto{tunnelPortChain})}}
	r.Chains[AfterMasquerade.String()] = Chain{AfterMasquerade, []Rule{rule(Over{UDP}, MasqueradedTo{api.TunnelPort}, Drop{})}}
	r.append(tunnelPortChain, Reply{}, ToMachine{Not: true}, Return{})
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
