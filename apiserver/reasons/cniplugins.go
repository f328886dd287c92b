package reasons

import (
	"context"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// CNIPlugins returns the explainer of the parts of the network that other programs provide.
func CNIPlugins() Explainer {
	return Explainer{refine: (*diagnosis).refineDuplicateIP, notes: (*diagnosis).forwardingNotes}
}

// NodesWithMode returns the nodes whose network mode matches.
func NodesWithMode(s *journal.State, matches func(clusternet.Node) bool) (nodes []*corev1.Node) {
	for _, r := range s.List("nodes", "") {
		if !r.Mentions(clusternet.Annotation) { // avoids decoding the Node
			continue
		}
		if node, ok := reconcile.Object(r).(*corev1.Node); ok && matches(clusternet.OfNode(node)) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// forwardingNotes names the nodes on which Troupe does not forward the traffic of a Service.
func (d *diagnosis) forwardingNotes(_ context.Context, o api.Object) []*messages.Reason {
	svc, ok := o.(*corev1.Service)
	if !ok || svc.Spec.Type == corev1.ServiceTypeExternalName || svc.Spec.ClusterIP == corev1.ClusterIPNone {
		return nil
	}
	var names []string
	for _, node := range NodesWithMode(d.snapshot, func(n clusternet.Node) bool { return n.NoServiceRules }) {
		names = append(names, node.Name)
	}
	if len(names) == 0 {
		return nil
	}
	return []*messages.Reason{why.Of("Service forwarding", why.Done(
		"is limited: Troupe writes no Service rules on %s (--service-rules=false): connections work there only if another program forwards them", someNodes(names)))}
}

// refineDuplicateIP reports a pod whose CNI plugin gave it an address from another node's pod CIDR, if a pod on
// that node has the address too. Only the pod outside its own node's CIDR gets the problem. The search is skipped
// when "troupe why" lists many objects.
func (d *diagnosis) refineDuplicateIP(_ context.Context, r *messages.Reason, o api.Object) {
	p, ok := o.(*corev1.Pod)
	if !ok || d.forList || p.Spec.HostNetwork || api.Ended(p.Status.Phase) {
		return
	}
	node, ok := d.object(nodeKey(p.Spec.NodeName)).(*corev1.Node)
	if !ok || !clusternet.OfNode(node).CNI {
		return
	}
	for _, f := range []clusternet.Family{clusternet.IPv4, clusternet.IPv6} {
		ip := f.PodIP(&p.Status)
		if !ip.IsValid() || f.PodCIDR(node).Contains(ip) {
			continue
		}
		if other := d.podInItsCIDR(ip); other != nil {
			addProblem(r, "DuplicatePodIP", "its IP address is not unique", why.Of("its IP address "+ip.String(), why.Stuck("DuplicatePodIP",
				"is also that of pod %s on node %s: an administrator must give each node its own subnet in the CNI configuration, and then re-create the pod", api.KeyOf(other), other.Spec.NodeName)))
		}
	}
}

// podInItsCIDR returns the pod that has ip on the node whose pod CIDR contains ip. It returns nil if there
// is none that the user can read.
func (q *inquiry) podInItsCIDR(ip netip.Addr) *corev1.Pod {
	f := clusternet.FamilyOf(ip)
	for _, node := range NodesWithMode(q.snapshot, func(n clusternet.Node) bool { return n.CNI }) {
		if !f.PodCIDR(node).Contains(ip) {
			continue
		}
		for _, p := range reconcile.NonTerminalPods(q.snapshot, api.OnNode(node.Name)) {
			if !p.Spec.HostNetwork && f.PodIP(&p.Status) == ip && q.viewer.CanRead(api.KeyOf(p)) {
				return p
			}
		}
	}
	return nil
}
