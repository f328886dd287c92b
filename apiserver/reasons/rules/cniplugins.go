package rules

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// CNIPlugins returns the rules for the parts of the network that other programs provide.
func CNIPlugins() []rule.Rule {
	return []rule.Rule{rule.For(rule.Find, duplicateIP), rule.For(rule.Context, limitedForwarding)}
}

// NodesWithMode returns the nodes whose network mode matches.
func NodesWithMode(s *journal.State, matches func(clusternet.Node) bool) (nodes []*corev1.Node) {
	for _, r := range s.List("nodes", "") {
		if !r.Mentions(clusternet.Annotation) { // avoids decoding the Node
			continue
		}
		if node := journal.MustDecode[*corev1.Node](r); matches(clusternet.OfNode(node)) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// limitedForwarding names the nodes on which Troupe does not forward the traffic of a Service.
func limitedForwarding(v view.View, svc *corev1.Service) []rule.Finding {
	if svc.Spec.Type == corev1.ServiceTypeExternalName || svc.Spec.ClusterIP == corev1.ClusterIPNone {
		return nil
	}
	var names []string
	for _, node := range NodesWithMode(v.Snapshot(), func(n clusternet.Node) bool { return n.NoServiceRules }) {
		names = append(names, node.Name)
	}
	if len(names) == 0 {
		return nil
	}
	return rule.Notes(why.Of("Service forwarding", why.Done(
		"is limited: Troupe writes no Service rules on %s (--service-rules=false): connections work there only if another program forwards them", someNodes(names))))
}

// duplicateIP reports a pod whose CNI plugin gave it an address from another node's pod CIDR, if a pod on
// that node has the address too. Only the pod outside its own node's CIDR gets the problem. The search is skipped
// when "troupe why" lists many objects.
func duplicateIP(v view.View, p *corev1.Pod) []rule.Finding {
	if v.Purpose != view.Single || p.Spec.HostNetwork || api.Ended(p.Status.Phase) {
		return nil
	}
	node := view.Get[*corev1.Node](v.Public(), view.NodeKey(p.Spec.NodeName))
	if node == nil || !clusternet.OfNode(node).CNI {
		return nil
	}
	for _, f := range []clusternet.Family{clusternet.IPv4, clusternet.IPv6} {
		ip := f.PodIP(&p.Status)
		if !ip.IsValid() || f.PodCIDR(node).Contains(ip) {
			continue
		}
		if other := podInItsCIDR(v, ip); other != nil {
			return rule.Causes(rule.But(catalog.DuplicatePodIP, "its IP address is not unique"), why.Of("its IP address "+ip.String(), why.Stuck(catalog.DuplicatePodIP,
				"is also that of pod %s on node %s: an administrator must give each node its own subnet in the CNI configuration, and then re-create the pod", api.KeyOf(other), other.Spec.NodeName)))
		}
	}
	return nil
}

// podInItsCIDR returns the pod that has ip on the node whose pod CIDR contains ip. It returns nil if there
// is none that the user can read.
func podInItsCIDR(v view.View, ip netip.Addr) *corev1.Pod {
	f := clusternet.FamilyOf(ip)
	for _, node := range NodesWithMode(v.Snapshot(), func(n clusternet.Node) bool { return n.CNI }) {
		if !f.PodCIDR(node).Contains(ip) {
			continue
		}
		for _, p := range reconcile.NonTerminalPods(v.Snapshot(), api.OnNode(node.Name)) {
			if !p.Spec.HostNetwork && f.PodIP(&p.Status) == ip && v.Optional().Need(api.KeyOf(p)) {
				return p
			}
		}
	}
	return nil
}
