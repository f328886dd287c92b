package services

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// withNodeReachability returns p, or a copy that is not ready if its node is unreachable. A pod that is
// managed by a Kubernetes operator keeps its Ready condition for longer, but must get no traffic meanwhile.
func withNodeReachability(hub *journal.State, p *corev1.Pod) *corev1.Pod {
	record, _ := hub.Get(api.Key{Resource: "nodes", Name: p.Spec.NodeName})
	if node, ok := reconcile.Object(record).(*corev1.Node); !ok || !nodecondition.IsUnreachable(node) {
		return p
	}
	p = new(*p) // shallow copy
	p.Status.Conditions = nil
	return p
}
