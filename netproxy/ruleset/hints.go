package ruleset

import (
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"
)

// hint records whether an endpoint has topology hints (trafficDistribution) of one level, and whether they
// name this node or its zone.
type hint struct{ present, matchesNode bool }

// hintsOf returns an endpoint's node hint and zone hint.
func hintsOf(e discoveryv1.Endpoint, node, zone string) [2]hint {
	h := ptr.Deref(e.Hints, discoveryv1.EndpointHints{})
	return [2]hint{
		{len(h.ForNodes) > 0, slices.Contains(h.ForNodes, discoveryv1.ForNode{Name: node})},
		{len(h.ForZones) > 0, slices.Contains(h.ForZones, discoveryv1.ForZone{Name: zone})},
	}
}

// nearest returns the endpoints for the traffic policy Cluster: those hinted for this node, otherwise those for its
// zone, otherwise all that serve. As in kube-proxy, hints apply only if every ready endpoint has them.
func (all candidates) nearest() []Endpoint {
	for level := range 2 { // node hints, then zone hints
		if all.contains(func(c candidate) bool { return c.ready && !c.hints[level].present }) {
			continue
		}
		near := all.matching(func(c candidate) bool { return c.ready && c.hints[level].matchesNode })
		if len(near) > 0 {
			return near
		}
	}
	return all.best(isReady, isDraining)
}
