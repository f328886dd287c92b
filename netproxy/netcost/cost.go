package netcost

//lint:file-ignore SA1019 Endpoints and external IPs are deprecated, but Kubernetes clients still use them

import (
	"crypto/sha256"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// Cost is what one object adds to a [Total].
type Cost struct {
	amounts [measureCount]int64
	sets    []selectedSet
}

// podSet identifies a peer's selectors or a named port. A node holds the matching pods once, however many
// policies refer to them.
type podSet struct {
	measure measure
	hash    [sha256.Size]byte
}

// selectedSet is a podSet with its selectors. Those of a named port are empty.
type selectedSet struct {
	podSet
	peer networkingv1.NetworkPolicyPeer
}

func newPodSet(m measure, definition interface{ Marshal() ([]byte, error) }, peer networkingv1.NetworkPolicyPeer) selectedSet {
	encoded, _ := definition.Marshal() // sorts labels, and cannot fail for selectors, peers and ports
	return selectedSet{podSet{m, sha256.Sum256(encoded)}, peer}
}

// IsZero reports whether the object costs nothing.
func (c Cost) IsZero() bool { return c.amounts == [measureCount]int64{} }

// Of returns the cost of o. It is zero for nil and for kinds without a limit.
func Of(o runtime.Object) (c Cost) {
	switch o := o.(type) {
	case *networkingv1.NetworkPolicy:
		c.amounts[policies] = 1
		c.amounts[policyEntries] = selectorTerms(&o.Spec.PodSelector)
		for _, rule := range o.Spec.Ingress {
			c.addRule(rule.From, rule.Ports)
		}
		for _, rule := range o.Spec.Egress {
			c.addRule(rule.To, rule.Ports)
		}
	case *corev1.Service:
		addresses := len(o.Spec.ExternalIPs) + len(o.Spec.LoadBalancerSourceRanges) + len(o.Status.LoadBalancer.Ingress)
		c.amounts[servicePorts] = portCount(o)
		c.amounts[serviceAddresses] = int64(addresses) * c.amounts[servicePorts]
	case *discoveryv1.EndpointSlice:
		addresses := 0
		for _, e := range o.Endpoints {
			addresses += len(e.Addresses)
		}
		c.amounts[endpointMeasure(o.Labels)] = pairs(addresses, len(o.Ports))
	case *corev1.Endpoints: // mirrored to EndpointSlices
		for _, s := range o.Subsets {
			c.amounts[endpointMeasure(o.Labels)] += pairs(len(s.Addresses)+len(s.NotReadyAddresses), len(s.Ports))
		}
	}
	return c
}

// endpointMeasure counts the endpoints of Services with selectors separately, so that many pods cannot block an app
// that writes its own, as a database does at failover. Clients can forge the labels, so both measures have a limit.
func endpointMeasure(labels map[string]string) measure {
	generatedSlice := labels[discoveryv1.LabelManagedBy] == "endpointslice-controller.k8s.io"
	generatedEndpoints := labels["endpoints.kubernetes.io/managed-by"] == "endpoint-controller"
	if generatedSlice || generatedEndpoints {
		return podEndpoints
	}
	return endpoints
}

// addRule multiplies peers by ports, because a packet passes through the port list once for each matching peer.
func (c *Cost) addRule(peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) {
	exceptions := 0 // each splits a block in two
	for _, peer := range peers {
		c.amounts[policyEntries] += selectorTerms(peer.PodSelector) + selectorTerms(peer.NamespaceSelector)
		switch {
		case peer.IPBlock != nil:
			exceptions += len(peer.IPBlock.Except)
		case peer.NamespaceSelector != nil:
			c.sets = append(c.sets, newPodSet(clusterSelectors, &peer, peer))
		default:
			c.sets = append(c.sets, newPodSet(localSelectors, &peer, peer))
		}
	}
	for _, port := range ports {
		if port.Port != nil && port.Port.Type == intstr.String { // resolved in the pods of all namespaces
			c.sets = append(c.sets, newPodSet(clusterSelectors, &port, networkingv1.NetworkPolicyPeer{}))
		}
	}
	c.amounts[policyEntries] += pairs(len(peers)+exceptions, len(ports))
}

// portCount counts a selector without ports as one port, because its pods still get endpoints and DNS records.
func portCount(s *corev1.Service) int64 {
	if len(s.Spec.Ports) == 0 && len(s.Spec.Selector) > 0 {
		return 1
	}
	return int64(len(s.Spec.Ports))
}

// selectorTerms returns the number of comparisons that matching s can take.
func selectorTerms(s *metav1.LabelSelector) int64 {
	if s == nil {
		return 0
	}
	terms := len(s.MatchLabels)
	for _, e := range s.MatchExpressions {
		terms += max(1, len(e.Values))
	}
	return int64(terms)
}

// pairs multiplies the lengths of two lists. An empty list counts as one item, so that the other list still counts.
func pairs(a, b int) int64 { return int64(max(1, a)) * int64(max(1, b)) }
