package services

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// withNodeReachability returns p, or a copy that is not ready if its node is unreachable. A pod that is
// managed by a Kubernetes operator keeps its Ready condition for longer, but must get no traffic meanwhile.
func withNodeReachability(hub *journal.State, p *corev1.Pod) *corev1.Pod {
	node := journal.MustGet[*corev1.Node](hub, "", p.Spec.NodeName)
	if node == nil || !nodecondition.IsUnreachable(node) {
		return p
	}
	p = new(*p) // shallow copy
	p.Status.Conditions = nil
	return p
}
