package policyset

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// Link is the host's end of the veth pair that a CNI plugin has created for a pod. [Rules] identify pods
// by their addresses, so a link must not carry the pod's traffic under any other address.
type Link struct {
	Name    string
	Bridged bool          // it is a port of a bridge; otherwise the host routes its traffic
	Addrs   [2]netip.Addr // the pod's, by family; the IPv6 one can be invalid
	// Bound has the directions and families in which only the pod's address passes. It is indexed
	// by [Direction] and then by family (IPv4, IPv6).
	Bound [2][2]bool
}

// Bind returns l with Bound set, given the node's IPv4 rules. An isolated pod is bound in both families, because
// a plugin can give it addresses that the cluster does not know. No pod can send as another pod.
func (l Link) Bind(ipv4 *Rules, dualStack bool) Link {
	for _, d := range Directions {
		isolated := ipv4.Isolated[d][l.Addrs[clusternet.IPv4]] != "" // the pod has a policy chain
		bindIPv4 := isolated || d == Egress
		bindIPv6 := isolated || d == Egress && dualStack
		l.Bound[d] = [2]bool{bindIPv4, bindIPv6}
	}
	return l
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
