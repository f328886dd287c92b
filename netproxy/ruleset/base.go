package ruleset

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// The IP protocol numbers of Service ports.
const (
	TCP  = 6
	UDP  = 17
	SCTP = 132
)

// The conntrack mark of a Service connection consists of a tag and a slot number, which identifies
// the selected backend. The mark does not affect
// routing, and other connections keep the marks that other programs give them.
const (
	TagMask  uint32 = 0xff000000
	SlotMask uint32 = 0x00ffffff

	Plain  uint32 = 0x74000000 // preserve the client's address if possible
	Masked uint32 = 0x75000000 // masquerade: the backend sees the node's address
)

// The chains that all ports share.
const (
	forwardChain = "forward" // translates to the backend in the mark's slot
	refuseChain  = "refuse"  // rejects the connection, because there is no endpoint
	discardChain = "discard" // drops the packet: its source is not allowed, or only other nodes have endpoints
)

// Env is the node and the IP family that the rules are for. All its addresses are of that family.
type Env struct {
	Node        string
	Family      clusternet.Family
	ServiceCIDR netip.Prefix // traffic to this range that matches no Service is rejected
	ClusterCIDR netip.Prefix // the pod range, within which traffic is not masqueraded
	// Agents are the ports on which nodes communicate with each other.
	Agents []corev1.ServicePort
	// Public is the address at which other hosts reach the node. Behind NAT, Private is the local address to
	// which Public is translated; otherwise it is invalid.
	Public, Private netip.Addr
	// DNS is where the node's DNS server listens, at the cluster DNS address. If it is invalid,
	// the table has no rules for DNS and for loopback addresses.
	DNS netip.AddrPort
	// Localhost allows the rules that rewrite packets to or from 127.0.0.1, and so frontends at that address.
	Localhost bool
	// CNI means that plugins create the pods' interfaces, and masquerade traffic that leaves the cluster.
	CNI bool
	// OtherProxy means that another program forwards the traffic of Services.
	OtherProxy bool
	// OtherPolicies means that another program may enforce NetworkPolicies, and must see DNS queries at port 53.
	OtherPolicies bool
}

// frontends returns a port's frontends on this node. It omits external frontends on a port of e.Agents, which
// could cut a node off, and external addresses in the pod or Service range, which belong to other objects.
// Behind NAT, it repeats the frontends of e.Public at e.Private.
func (e Env) frontends(port Port) []Front {
	port.Fronts = slices.DeleteFunc(slices.Clone(port.Fronts), func(f Front) bool {
		if f.Way == Inside || f.Way == InsideLocal { // a cluster IP
			return false
		}
		addr := f.Addr.IP()
		if f.Addr == Localhost && !e.Localhost {
			return true
		}
		isAgentPort := func(a corev1.ServicePort) bool {
			proto, _ := ProtoOf(a.Protocol)
			return proto == port.Proto && a.Port == int32(f.Port)
		}
		return e.ServiceCIDR.Contains(addr) || e.ClusterCIDR.Contains(addr) || slices.ContainsFunc(e.Agents, isAgentPort)
	})
	if private, ok := AddrOf(e.Private); ok {
		for _, f := range port.Fronts {
			// UnlessLocal lists the external IPs that are forwarded only while they are not the node's own.
			if f.Addr.IP() == e.Public && !slices.Contains(port.UnlessLocal, f.Addr) {
				port.addFronts([]Addr{private}, int32(f.Port), f.Way)
			}
		}
	}
	return port.Fronts
}

var (
	loopback  = netip.MustParsePrefix("127.0.0.0/8")
	multicast = [...]netip.Prefix{clusternet.IPv4: netip.MustParsePrefix("224.0.0.0/4"), clusternet.IPv6: netip.MustParsePrefix("ff00::/8")}
)

// Unroutable returns the ranges of a node's own addresses at which it cannot forward connections to pods.
func Unroutable(f clusternet.Family) []netip.Prefix {
	return clusternet.Select(f, []netip.Prefix{loopback}, []netip.Prefix{netip.MustParsePrefix("::1/128"), netip.MustParsePrefix("fe80::/10")})
}

// base is the part of the table that no Service changes.
func (e Env) base() Rules {
	r := NewRules()
	r.Chains["prerouting"] = Chain{Prerouting, []Rule{rule(Jump{"services"})}}
	r.Chains["output"] = Chain{Output, []Rule{rule(Jump{"services"})}}
	r.Chains["postrouting"] = Chain{Hook: Postrouting}
	r.Chains["services"] = Chain{}
	if !e.OtherProxy {
		e.addDispatch(r)
		e.addMasquerading(r)
	}
	if e.ClusterCIDR.IsValid() && !e.CNI {
		// The ingress connects to its own host from the pod range. Masquerading would select any address of lo instead.
		r.append("postrouting", From{Prefix: e.ClusterCIDR}, Translated{Not: true}, ToMachine{}, Return{})
		// Other hosts have no route to a pod.
		r.append("postrouting", From{Prefix: e.ClusterCIDR}, To{Prefix: e.ClusterCIDR, Not: true}, To{Prefix: multicast[e.Family], Not: true}, Masquerade{})
	}
	if e.Family == clusternet.IPv6 && !e.CNI { // in IPv4, rp_filter does this
		r.Chains[SourceCheck.String()] = Chain{SourceCheck, []Rule{rule(FromPodLink{}, Spoofed{}, Drop{})}}
	}
	e.addLocal(r)
	e.addTunnelGuard(r)
	return r
}

// addMasquerading adds the rules for connections to Services whose replies would bypass this node.
func (e Env) addMasquerading(r Rules) {
	toClusterIP := Meant{e.ServiceCIDR} // matches the destination before translation
	if e.ServiceCIDR.IsValid() {
		// A UDP server on the wildcard address replies to a client on its own host from that client's address. The
		// reply matches the connection only if that is also the endpoint's address.
		r.append("postrouting", Over{UDP}, Tagged{Plain}, toClusterIP, ToMachine{}, FromMachine{}, MirrorSource{})
	}
	r.append("postrouting", Tagged{Masked}, Masquerade{})
	r.append("postrouting", Returns{}, Masquerade{}) // a pod that reaches itself
	notFromPod := From{Prefix: e.ClusterCIDR, Not: true}
	switch {
	case !e.ServiceCIDR.IsValid() || !e.ClusterCIDR.IsValid():
	case e.CNI: // the host's own connections too: their source is not on the pod network
		r.append("postrouting", Tagged{Plain}, toClusterIP, notFromPod, Masquerade{})
	default: // an external client that has a route to the cluster IPs
		r.append("postrouting", toClusterIP, notFromPod, FromMachine{Not: true}, Masquerade{})
	}
}

// addDispatch adds the chains that lead to the ports of Services, and those that the ports share.
func (e Env) addDispatch(r Rules) {
	r.append("services", Dispatch{Services})
	r.append("services", ToMachine{}, Goto{"machine"}) // "machine" is this node, with all its addresses
	if e.ServiceCIDR.IsValid() {
		r.append("services", To{Prefix: e.ServiceCIDR}, Jump{allPortsChain})
		r.append("services", To{Prefix: e.ServiceCIDR}, Goto{refuseChain})
	}
	// Of these addresses only 127.0.0.1 has node ports, as frontends of their own.
	for _, p := range Unroutable(e.Family) {
		r.append("machine", To{Prefix: p}, Return{})
	}
	r.append("machine", Dispatch{NodePorts})
	// Without a protocol match, the nft command cannot load a saved copy of a rule that translates a port.
	for _, protocol := range []uint8{TCP, UDP, SCTP} {
		r.append(forwardChain, Over{protocol}, Forward{})
	}
	r.Chains[allPortsChain] = Chain{}
	r.Chains[refuseChain] = Chain{Rules: []Rule{rule(Over{TCP}, Reset{}), rule(Unreachable{})}}
	r.Chains[discardChain] = Chain{Rules: []Rule{rule(Drop{})}}
}

func (r Rules) append(chain string, do ...Statement) {
	c := r.Chains[chain]
	c.Rules = append(c.Rules, rule(do...))
	r.Chains[chain] = c
}
