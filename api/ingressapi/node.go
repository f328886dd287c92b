package ingressapi

import (
	"cmp"
	"encoding/json"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/phrase"
)

// NodeAnnotation of a Node holds its [NodeStatus] as JSON. The node's agent writes it.
const NodeAnnotation = "troupe.sh/ingress-status"

// NodeStatus is the state of a node's ingress proxy. It is zero while there is nothing to serve.
type NodeStatus struct {
	// Disabled is set if the node's configuration turns the ingress off.
	Disabled bool `json:"disabled,omitempty"`
	// Ports are the ports on which the proxy serves its routes, sorted.
	Ports []uint16 `json:"ports,omitempty"`
	// Conflicts names the holder of each port that the proxy needs and does not take.
	Conflicts map[uint16]string `json:"conflicts,omitempty"`
	// Error explains why the proxy does not run.
	Error string `json:"error,omitempty"`
	// Addresses are those that a CNI plugin has given the host in the cluster's pod ranges, sorted.
	Addresses []netip.Addr `json:"addresses,omitempty"`
}

// NodeStatusOf reads a Node's annotation. A missing or invalid annotation yields the zero status.
func NodeStatusOf(n *corev1.Node) NodeStatus {
	text := n.Annotations[NodeAnnotation]
	if text == "" {
		return NodeStatus{}
	}
	var s NodeStatus
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		return NodeStatus{}
	}
	return s
}

// Annotation returns the value of [NodeAnnotation]; it is "" for the zero status.
func (s NodeStatus) Annotation() string {
	text, err := json.Marshal(s)
	if err != nil || string(text) == "{}" {
		return ""
	}
	return string(text)
}

// PortHolder returns a value of [NodeStatus.Conflicts] for the users who can list Nodes. Other users get
// a generic description, because the value can name an object of any namespace.
func PortHolder(holder string) phrase.Text {
	return phrase.About(api.Key{Resource: "nodes"}, holder, "a pod, a Service or a host process")
}

// PublicAddresses returns a node's external addresses, or else its internal ones. A node that is
// excluded from load balancers has none.
func PublicAddresses(n *corev1.Node) []string {
	if !clusternet.OfNode(n).IPv6 { // a cloud provider may report IPv6 addresses nevertheless
		all, _ := externalOrInternal(n, func(string) bool { return true })
		return all
	}
	all, external := externalOrInternal(n, isIPv4)
	ipv6, external6 := externalOrInternal(n, isIPv6)
	for _, ip := range ipv6 {
		// The clients of an external IPv4 address would not reach a private IPv6 address in the same DNS name.
		if !external || external6 || !clusternet.IPv6.First(ip).IsPrivate() {
			all = append(all, ip)
		}
	}
	return all
}

// BalancerAddresses returns the addresses at which a node serves LoadBalancer Services: for each of
// its families, the external addresses, or else the internal ones.
func BalancerAddresses(n *corev1.Node) []string {
	all, _ := externalOrInternal(n, isIPv4)
	if clusternet.OfNode(n).IPv6 {
		ipv6, _ := externalOrInternal(n, isIPv6)
		all = append(all, ipv6...)
	}
	return all
}

// CompareAddresses orders the addresses of a status. IPv4 comes first, because many tools use only the first.
func CompareAddresses(a, b string) int {
	switch {
	case isIPv4(a) && isIPv6(b):
		return -1
	case isIPv6(a) && isIPv4(b):
		return 1
	}
	return cmp.Compare(a, b)
}

func isIPv6(ip string) bool { return strings.Contains(ip, ":") }

func isIPv4(ip string) bool { return !isIPv6(ip) }

// externalOrInternal returns the external addresses that match, or else the internal ones.
func externalOrInternal(n *corev1.Node, matches func(ip string) bool) (all []string, external bool) {
	if _, excluded := n.Labels[corev1.LabelNodeExcludeBalancers]; excluded {
		return nil, false
	}
	for _, kind := range []corev1.NodeAddressType{corev1.NodeExternalIP, corev1.NodeInternalIP} {
		for _, a := range mesh.HostAddresses(n) {
			if a.Type == kind && matches(a.Address) {
				all = append(all, a.Address)
			}
		}
		if len(all) > 0 {
			return all, kind == corev1.NodeExternalIP
		}
	}
	return nil, false
}
