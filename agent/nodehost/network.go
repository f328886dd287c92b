package nodehost

import (
	"maps"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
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
	record, ok := n.Replica.Hub().Get(api.Key{Resource: "nodes", Name: n.Settings.Name})
	if !ok {
		return false
	}
	node, err := record.Object()
	return err == nil && node.GetAnnotations()[key] != ""
}
