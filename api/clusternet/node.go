package clusternet

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Annotation of a Node object holds its [Node] settings as a list, such as "cni,ipv6". The node's agent writes it.
const Annotation = "troupe.sh/network"

// Node is how an agent runs the network on its node. The zero value is the default.
type Node struct {
	IPv6              bool // the agent was started with the cluster's IPv6 ranges
	CNI               bool // plugins provide the pod network
	NoServiceRules    bool // another program forwards the traffic of Services
	NoNetworkPolicies bool // another program enforces NetworkPolicies
}

// word pairs an item of the comma-separated [Annotation] with the field of [Node] that it sets.
type word struct {
	text string
	set  *bool
}

func (n *Node) words() []word {
	return []word{{"cni", &n.CNI}, {"ipv6", &n.IPv6}, {"no-network-policies", &n.NoNetworkPolicies}, {"no-service-rules", &n.NoServiceRules}}
}

// String returns the value of [Annotation]; it is empty for the zero value.
func (n Node) String() string {
	var texts []string
	for _, w := range n.words() {
		if *w.set {
			texts = append(texts, w.text)
		}
	}
	return strings.Join(texts, ",")
}

// OfNode reads a Node's annotation, and ignores unknown words.
func OfNode(node *corev1.Node) (n Node) {
	texts := strings.Split(node.Annotations[Annotation], ",")
	for _, w := range n.words() {
		*w.set = slices.Contains(texts, w.text)
	}
	return n
}
