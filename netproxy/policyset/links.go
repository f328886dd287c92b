package policyset

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// Link is the host's end of the veth pair that a CNI plugin has created for a pod. [Rules] identify pods
// by their addresses, so a link must not carry the pod's traffic under any other address.
type Link struct {
	Name    string
	Index   int           // differs after the link is re-created
	Bridged bool          // it is a port of a bridge; otherwise the host routes its traffic
	Addrs   [2]netip.Addr // the pod's, by family; the IPv6 one can be invalid

	// The pod can also send from these addresses, which no policy covers.
	MAC       [6]byte
	LinkLocal netip.Addr
	Unlisted6 netip.Addr // the plugin's IPv6 address in an IPv4 cluster, if any

	// Exempt lets the pod send from any address.
	Exempt bool
	// Isolated has the directions in which a policy isolates the pod, so that only Addrs pass.
	Isolated [2]bool
}

// Sources returns the IP addresses from which the pod can send.
func (l Link) Sources() []netip.Addr {
	all := []netip.Addr{l.Addrs[clusternet.IPv4], l.Addrs[clusternet.IPv6], l.Unlisted6, l.LinkLocal}
	return slices.DeleteFunc(all, func(a netip.Addr) bool { return !a.IsValid() })
}

// Bind returns l with Isolated set, given the node's IPv4 rules.
func (l Link) Bind(ipv4 *Rules) Link {
	for _, d := range Directions {
		l.Isolated[d] = ipv4.Isolates(d, l.Addrs[clusternet.IPv4])
	}
	return l
}

// Isolates reports whether the pod with an address has a policy chain for a direction. r can be nil.
func (r *Rules) Isolates(d Direction, pod netip.Addr) bool {
	return r != nil && r.Isolated[d][pod] != ""
}

// ProblemAnnotation of a Node is why NetworkPolicies cannot be enforced for some of its pods.
const ProblemAnnotation = "troupe.sh/network-policy-problem"

// Enforcement returns whether a node leaves NetworkPolicies to another program, and otherwise its problem with them, if any.
func Enforcement(n *corev1.Node) (delegated bool, problem string) {
	if clusternet.OfNode(n).NoNetworkPolicies {
		return true, ""
	}
	return false, n.Annotations[ProblemAnnotation]
}
