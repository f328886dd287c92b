package rules

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// attachedToLostNode explains a pod that cannot mount a CSI volume, because an unreachable node still has it.
func attachedToLostNode(v view.View, p *corev1.Pod) []rule.Finding {
	if v.Reason.Code != catalog.FailedMount {
		return nil
	}
	for _, claim := range api.ClaimsOf(p) {
		nodes := attachedNodes(v.Public(), claim)
		if slices.Contains(nodes, p.Spec.NodeName) { // no other attachment has prevented this one
			continue
		}
		for _, name := range nodes {
			if n := view.Get[*corev1.Node](v.Public(), view.NodeKey(name)); n != nil && nodecondition.IsUnreachable(n) {
				r := why.Stuck(catalog.NodeUnreachable, "stays attached to node %s, which is unreachable, until six minutes after its pod there has been removed: wait for the node, or %s", name, liveness.Fencing(name))
				return rule.First(rule.Causes(rule.Measured, why.For(why.Of("its PVC "+claim.Name, r), why.Object(api.KeyOf(n)))))
			}
		}
	}
	return nil
}

// attachedNodes returns the nodes that have a VolumeAttachment for a PVC's volume.
func attachedNodes(v view.View, claim api.Key) (nodes []string) {
	c := view.Get[*corev1.PersistentVolumeClaim](v, claim)
	if c == nil || c.Status.Phase != corev1.ClaimBound {
		return nil
	}
	for _, a := range view.AllOf[*storagev1.VolumeAttachment](v, "") {
		if ptr.Deref(a.Spec.Source.PersistentVolumeName, "") == c.Spec.VolumeName {
			nodes = append(nodes, a.Spec.NodeName)
		}
	}
	return nodes
}
