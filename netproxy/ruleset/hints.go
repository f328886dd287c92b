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

// nearest returns the endpoints hinted for this node, otherwise those for its zone, otherwise all. As in
// kube-proxy, hints apply only if every ready endpoint has them.
func nearest(all []candidate) []candidate {
	for level := range 2 { // node hints, then zone hints
		if slices.ContainsFunc(all, func(c candidate) bool { return c.ready && !c.hints[level].present }) {
			continue
		}
		near := slices.DeleteFunc(slices.Clone(all), func(c candidate) bool { return !c.ready || !c.hints[level].matchesNode })
		if len(near) > 0 {
			return near
		}
	}
	return all
}
