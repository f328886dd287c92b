package imageresolver

import (
	"hash/crc32"
	"slices"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/witness"
)

// chooseNode returns a node on which the pod could run, or nil. It prefers the node of replaced, which can be nil,
// and then the nodes that need no registry.
func (r *resolution) chooseNode(replaced *corev1.Pod) *corev1.Node {
	var candidates, withImage []*corev1.Node
	for _, n := range r.nodes {
		switch {
		case !selects(r.Admitted, n):
		case replaced != nil && replaced.Spec.NodeName == n.Name:
			return n
		case repels(n, r.Admitted):
		case r.hasImage(n):
			withImage = append(withImage, n)
		default:
			candidates = append(candidates, n)
		}
	}
	if len(withImage) > 0 {
		return slices.MaxFunc(withImage, func(a, b *corev1.Node) int { return r.tags[a.Name].Tagged.Compare(r.tags[b.Name].Tagged) })
	}
	if len(candidates) == 0 {
		return nil
	}
	// Different images spread over the nodes, while the queries for one image share a pull.
	return candidates[crc32.ChecksumIEEE([]byte(r.Name))%uint32(len(candidates))]
}

func selects(p *corev1.Pod, n *corev1.Node) bool {
	if !nodecondition.InService(n) || witness.Is(n) {
		return false
	}
	matches, _ := nodeaffinity.GetRequiredNodeAffinity(p).Match(n) // the API has validated the terms
	return matches && (p.Spec.NodeName == "" || p.Spec.NodeName == n.Name)
}

func repels(n *corev1.Node, p *corev1.Pod) bool {
	const comparisonOperators = true
	isMandatory := func(t *corev1.Taint) bool { return t.Effect != corev1.TaintEffectPreferNoSchedule }
	_, tainted := schedulingv1.FindMatchingUntoleratedTaint(klog.Background(), n.Spec.Taints, p.Spec.Tolerations, isMandatory, comparisonOperators)
	return tainted || n.Spec.Unschedulable
}

func (r *resolution) hasImage(n *corev1.Node) bool {
	_, hasTag := r.tags[n.Name]
	return hasTag || slices.ContainsFunc(r.entries, func(e imagecatalog.Entry) bool { return e.Arch == architectureOf(n) })
}

func architectureOf(n *corev1.Node) string { return n.Labels[corev1.LabelArchStable] }

// hasMixedArchitectures reports whether pods can run on another architecture than that of the chosen node.
func (r *resolution) hasMixedArchitectures() bool {
	return slices.ContainsFunc(r.nodes, func(n *corev1.Node) bool {
		return !witness.Is(n) && architectureOf(n) != architectureOf(r.node)
	})
}
