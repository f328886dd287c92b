package nodehost

import (
	"maps"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// withNetworkAnnotation adds how this agent runs the network to the annotations of its Node. A Node
// with the default settings gets none, unless an earlier value has to be replaced.
func (n *Node) withNetworkAnnotation(annotations map[string]string) map[string]string {
	value := n.Settings.NodeNetwork().String()
	if value == "" && !n.hasAnnotation(clusternet.Annotation) {
		return annotations
	}
	all := map[string]string{clusternet.Annotation: value}
	maps.Copy(all, annotations)
	return all
}

func (n *Node) hasAnnotation(key string) bool {
	node := journal.GetOrSkip[*corev1.Node](n.Replica.Hub(), "", n.Settings.Name)
	return node != nil && node.Annotations[key] != ""
}
