package rules

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// Nodes probe each other over the pod network. This file turns the failed probes into causes.

// brokenPaths holds the failed probes of the pod network. A probe between nodes a and b is under both [a][b] and [b][a].
type brokenPaths map[string]map[string]*messages.Reason

// findBrokenPaths collects what Ready nodes observe about each other.
func findBrokenPaths(v view.View, nodes []string) brokenPaths {
	isReady := func(name string) bool {
		n := view.Get[*corev1.Node](v.Public(), view.NodeKey(name))
		return nodecondition.IsReady(n)
	}
	paths := brokenPaths{}
	for _, n := range v.ObservationsOn(nodes...) {
		for key, found := range n.ByObject {
			from, to := n.Node, key.Name
			aboutPeer := key.Resource == "nodes" && from != to
			if aboutPeer && isReady(from) && isReady(to) {
				failure := found[0].Reason // one for each pair suffices
				paths.add(from, to, failure)
				paths.add(to, from, failure)
			}
		}
	}
	return paths
}

func allBrokenPaths(v view.View) brokenPaths {
	return view.Once(v, "broken paths", func() brokenPaths { return findBrokenPaths(v, v.NodeNames()) })
}

func (b brokenPaths) add(end, other string, r *messages.Reason) {
	if b[end] == nil {
		b[end] = map[string]*messages.Reason{}
	}
	b[end][other] = r
}

// likeliestCulprit returns the node with the most broken paths, among those that a chain of broken paths links to node.
// A probe cannot tell which end is at fault, so the whole outage is attributed to that node.
func (b brokenPaths) likeliestCulprit(node string) string {
	connected, seen := []string{node}, map[string]bool{node: true}
	for i := 0; i < len(connected); i++ {
		for peer := range b[connected[i]] {
			if !seen[peer] {
				seen[peer] = true
				connected = append(connected, peer)
			}
		}
	}
	return slices.MaxFunc(connected, func(x, y string) int { return cmp.Or(cmp.Compare(len(b[x]), len(b[y])), cmp.Compare(x, y)) })
}

// unreachablePeers finds the failed probes between a node and its peers.
func unreachablePeers(v view.View, n *corev1.Node) []rule.Finding {
	all := allBrokenPaths(v)
	paths := all[n.Name]
	if len(paths) == 0 {
		return nil
	}
	culprit := all.likeliestCulprit(n.Name)
	if len(paths) == 1 && paths[culprit] != nil && len(all[culprit]) > 1 { // clearly the other end's fault
		return rule.Notes(why.Of(paths[culprit].Name, why.Done("%s", why.TextOf(paths[culprit]))))
	}
	var causes []*messages.Reason
	for _, peer := range first(reconcile.Named, slices.Sorted(maps.Keys(paths))) {
		causes = append(causes, proto.CloneOf(paths[peer]))
	}
	summary := rule.But(catalog.PeerUnreachable, "traffic between its pods and those of other nodes fails")
	return append(rule.Causes(summary, causes...), rule.Follow(summary, view.NodeKey(culprit))...)
}

// trafficWarnings are the codes of a node that can explain lost traffic without being an error.
var trafficWarnings = []why.Code{
	catalog.PeerUnreachable, catalog.PacketsTooLarge, catalog.AddressRangeConflict, catalog.HostRuleConflict,
	catalog.IPv6Disabled, catalog.HostServiceFailed, catalog.AgentCrashLoop, catalog.AgentUnreachable,
	catalog.NodeUnreachable, catalog.NodeFault,
}

// canDropTraffic reports whether r, the explanation of a node, can be why a pod is unreachable.
func canDropTraffic(r *messages.Reason) bool {
	return r.Severity == rule.Error || slices.Contains(trafficWarnings, r.Code) || slices.ContainsFunc(r.Causes, canDropTraffic)
}

// nodeFailure returns the first failure that a node observes of itself and that matches, or nil.
func nodeFailure(v view.View, node string, matches func(*messages.Reason) bool) *messages.Reason {
	for _, o := range v.ObservationsOn(node)[0].ByObject[view.NodeKey(node)] {
		if matches(o.Reason) {
			return failedStep("on node "+node+", ", o.Reason)
		}
	}
	return nil
}

// failedStep turns a node's observation into a step of a connection check.
func failedStep(prefix string, r *messages.Reason) *messages.Reason {
	return why.Stuck(r.Code, "%s", phrase.Admin(prefix+r.Name+" "+r.Text, "a node on the connection's path has a failure: ask an administrator"))
}

// dnsServerFailure returns nil if the DNS server on the client's node can resolve the Service.
func (c *connection) dnsServerFailure() *messages.Reason {
	return nodeFailure(c.view, c.client.Spec.NodeName, func(r *messages.Reason) bool {
		serverFails := why.VariantOf(r) == catalog.DNSServer || r.Name == "host/dns" // an older node sends only the actor's path
		return serverFails || r.Code == catalog.UpstreamDNSFailing && c.service.Spec.Type == corev1.ServiceTypeExternalName
	})
}

// checkNetwork returns nil if the connection stays on a node whose Service rules are current.
func (c *connection) checkNetwork() *messages.Reason {
	r, _ := c.networkStatus()
	return r
}

// networkObstacle is checkNetwork with the failing node as the cause, so that all of its clients are one problem.
func (c *connection) networkObstacle() *messages.Reason {
	r, culprit := c.networkStatus()
	if culprit == "" {
		return r
	}
	return why.For(r, why.Object(view.NodeKey(culprit)))
}

// networkStatus also returns the node to repair, if any.
func (c *connection) networkStatus() (_ *messages.Reason, culprit string) {
	clientNode := c.client.Spec.NodeName
	if r := nodeFailure(c.view, clientNode, func(r *messages.Reason) bool { return r.Code == catalog.ServiceRulesFailed }); r != nil && !c.headless() {
		return r, clientNode
	}
	nodes := []string{clientNode}
	for _, e := range c.endpoints[:min(len(c.endpoints), maxEndpoints)] {
		if e.Pod != nil && !e.Pod.Spec.HostNetwork && !slices.Contains(nodes, e.Pod.Spec.NodeName) {
			nodes = append(nodes, e.Pod.Spec.NodeName)
		}
	}
	if len(nodes) == 1 {
		return nil, ""
	}
	paths := findBrokenPaths(c.view, nodes)[clientNode]
	for _, node := range nodes {
		if r := paths[node]; r != nil {
			return failedStep("", r), allBrokenPaths(c.view).likeliestCulprit(node)
		}
		r := nodeFailure(c.view, node, func(r *messages.Reason) bool { return r.Code == catalog.ForwardingBlocked })
		needsForwarding := node != clientNode || !c.client.Spec.HostNetwork
		if r != nil && needsForwarding {
			return r, node
		}
	}
	return why.Done("no probe between the nodes of the client and the endpoints has failed"), ""
}
