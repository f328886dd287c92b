package ingress

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// An Ingress can make the proxy call an authentication server. The proxy connects from the node, which
// NetworkPolicies often allow, so a namespace could use it to bypass them. This file therefore decides whether
// some pod of the Ingress's namespace could make the same connection. The namespace's users choose their
// pods' labels, so that hypothetical pod is assumed to have whichever labels allow the most.

// policiesKey stands for all NetworkPolicies of a namespace among a translation's dependencies, [translation.dependencies].
func policiesKey(namespace string) api.Key {
	return api.Key{Resource: api.NetworkPolicies, Namespace: namespace}
}

// destination is a TCP port of a pod, or of an address that is not a pod's.
type destination struct {
	pod    *corev1.Pod // may be nil
	port   int32
	family clusternet.Family
}

// subjectToPolicies reports whether a backend is called on behalf of a namespace, and either that namespace or
// the Service's has NetworkPolicies.
func (c cluster) subjectToPolicies(port servicePort) bool {
	return port.clientNamespace != "" && len(c.policies(port.clientNamespace))+len(c.policies(port.service.Namespace)) > 0
}

// canReach reports whether a pod of a namespace could connect to an endpoint.
func (c cluster) canReach(namespace string, e discoveryv1.Endpoint, port int32) bool {
	to := destination{port: port, family: clusternet.FamilyOf(addressOf(e))}
	if ref := e.TargetRef; ref != nil {
		to.pod, _ = c.lookup(api.Key{Resource: pods, Namespace: ref.Namespace, Name: ref.Name}).(*corev1.Pod)
		if len(c.policies(ref.Namespace)) > 0 && (to.pod == nil || !c.permitsIngress(to, namespace)) {
			return false
		}
	}
	return c.permitsEgress(namespace, to, func(peer networkingv1.NetworkPolicyPeer) bool {
		if block := peer.IPBlock; block != nil {
			contains := func(cidr string) bool { return parseCIDR(cidr).Contains(addressOf(e)) }
			return contains(block.CIDR) && !slices.ContainsFunc(block.Except, contains)
		}
		return to.pod != nil && c.selectsNamespace(peer, to.pod.Namespace) && (peer.PodSelector == nil || selects(peer.PodSelector, to.pod))
	})
}

// canReachInternet reports whether a pod of a namespace could connect to a port of every public address.
func (c cluster) canReachInternet(namespace string, port int32) bool {
	public := func(cidr string) bool {
		return parseCIDR(cidr).Addr().IsGlobalUnicast() && !parseCIDR(cidr).Addr().IsPrivate()
	}
	return c.permitsEgress(namespace, destination{port: port}, func(peer networkingv1.NetworkPolicyPeer) bool {
		return peer.IPBlock != nil && peer.IPBlock.CIDR == "0.0.0.0/0" && !slices.ContainsFunc(peer.IPBlock.Except, public)
	})
}

// permitsEgress reports whether a namespace's policies let some pod connect to a destination. isPeer reports
// whether a rule's peer covers that destination. Only a policy that selects all pods isolates, because a pod
// could avoid any other by its labels.
func (c cluster) permitsEgress(namespace string, to destination, isPeer func(networkingv1.NetworkPolicyPeer) bool) bool {
	isolated := false
	isPeer = limitPeers(isPeer)
	for _, policy := range c.policies(namespace) {
		if spec := policy.Spec; slices.Contains(spec.PolicyTypes, networkingv1.PolicyTypeEgress) {
			selectsAllPods := len(spec.PodSelector.MatchLabels)+len(spec.PodSelector.MatchExpressions) == 0
			isolated = isolated || selectsAllPods
			if slices.ContainsFunc(spec.Egress, func(r networkingv1.NetworkPolicyEgressRule) bool { return to.matches(r.Ports, r.To, isPeer) }) {
				return true
			}
		}
	}
	return !isolated
}

// permitsIngress reports whether the policies of the destination's pod allow connections from another namespace.
func (c cluster) permitsIngress(to destination, namespace string) bool {
	isPeer := func(peer networkingv1.NetworkPolicyPeer) bool {
		allAddresses := peer.IPBlock != nil && peer.IPBlock.CIDR == clusternet.Select(to.family, "0.0.0.0/0", "::/0") && len(peer.IPBlock.Except) == 0
		return c.selectsNamespace(peer, namespace) || allAddresses
	}
	isolated := false
	isPeer = limitPeers(isPeer)
	for _, policy := range c.policies(to.pod.Namespace) {
		if spec := policy.Spec; slices.Contains(spec.PolicyTypes, networkingv1.PolicyTypeIngress) && selects(&spec.PodSelector, to.pod) {
			isolated = true
			if slices.ContainsFunc(spec.Ingress, func(r networkingv1.NetworkPolicyIngressRule) bool { return to.matches(r.Ports, r.From, isPeer) }) {
				return true
			}
		}
	}
	return !isolated
}

// limitPeers wraps isPeer so that it is false after 256 calls, which bounds the cost of a decision.
func limitPeers(isPeer func(networkingv1.NetworkPolicyPeer) bool) func(networkingv1.NetworkPolicyPeer) bool {
	left := 256
	return func(peer networkingv1.NetworkPolicyPeer) bool {
		left--
		return left >= 0 && isPeer(peer)
	}
}

// matches reports whether a policy's rule applies to a connection.
func (d destination) matches(ports []networkingv1.NetworkPolicyPort, peers []networkingv1.NetworkPolicyPeer, isPeer func(networkingv1.NetworkPolicyPeer) bool) bool {
	return PolicyPortsMatch(ports, d.pod, corev1.ProtocolTCP, d.port) && (len(peers) == 0 || slices.ContainsFunc(peers, isPeer))
}

// PolicyPortsMatch reports whether the ports of a NetworkPolicy's rule include a port. pod, which may be nil, resolves names.
func PolicyPortsMatch(ports []networkingv1.NetworkPolicyPort, pod *corev1.Pod, protocol corev1.Protocol, port int32) bool {
	return len(ports) == 0 || slices.ContainsFunc(ports, func(p networkingv1.NetworkPolicyPort) bool {
		switch {
		case ptr.Deref(p.Protocol, corev1.ProtocolTCP) != protocol:
			return false
		case p.Port == nil:
			return true
		case p.Port.Type == intstr.Int:
			return p.Port.IntVal <= port && port <= ptr.Deref(p.EndPort, p.Port.IntVal)
		}
		return pod != nil && slices.ContainsFunc(api.NamedPorts(pod), func(named corev1.ContainerPort) bool {
			return named.Name == p.Port.StrVal && named.Protocol == protocol && named.ContainerPort == port
		})
	})
}

// selectsNamespace reports whether a peer covers a namespace other than its policy's.
func (c cluster) selectsNamespace(peer networkingv1.NetworkPolicyPeer, name string) bool {
	namespace := c.lookup(api.Key{Resource: namespaces, Name: name})
	return namespace != nil && selects(peer.NamespaceSelector, namespace)
}

// selects is false for a nil selector.
func selects(selector *metav1.LabelSelector, o api.Object) bool {
	compiled, err := metav1.LabelSelectorAsSelector(selector)
	return err == nil && compiled.Matches(labels.Set(o.GetLabels()))
}

func parseCIDR(cidr string) netip.Prefix {
	prefix, _ := netip.ParsePrefix(cidr) // the API has validated it
	return prefix
}
