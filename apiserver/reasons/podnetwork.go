package reasons

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// Nodes probe each other over the pod network. This file turns the failed probes into causes for "troupe why".

// brokenPaths holds the failed probes of the pod network. A probe between nodes a and b is under both [a][b] and [b][a].
type brokenPaths map[string]map[string]*messages.Reason

// findBrokenPaths collects what Ready nodes observe about each other.
func (q *inquiry) findBrokenPaths(ctx context.Context, nodes []string) brokenPaths {
	isReady := func(name string) bool {
		n, _ := q.object(nodeKey(name)).(*corev1.Node)
		return nodecondition.IsReady(n)
	}
	paths := brokenPaths{}
	for i, n := range q.observationsOnAll(ctx, nodes) {
		for key, found := range n.byObject {
			from, to := nodes[i], key.Name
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

// addBrokenPaths adds the failed probes between node and its peers to r, the explanation of node.
func (d *diagnosis) addBrokenPaths(ctx context.Context, r *messages.Reason, node string) {
	all := d.brokenPaths()
	paths := all[node]
	culprit := all.likeliestCulprit(node)
	if len(paths) == 1 && paths[culprit] != nil && len(all[culprit]) > 1 { // clearly the other end's fault
		r.Notes = append(r.Notes, why.Of(paths[culprit].Name, why.Done("%s", why.TextOf(paths[culprit]))))
		return
	}
	var causes []*messages.Reason
	for _, peer := range slices.Sorted(maps.Keys(paths))[:min(len(paths), reconcile.Named)] {
		causes = append(causes, proto.CloneOf(paths[peer]))
	}
	causes = append(causes, d.explainFailing(ctx, nodeKey(culprit))...)
	addProblem(r, "PeerUnreachable", "traffic between its pods and those of other nodes fails", causes...)
}

// nodeFailure returns the first failure that a node observes of itself and that matches, or nil.
func (q *inquiry) nodeFailure(ctx context.Context, node string, matches func(*messages.Reason) bool) *messages.Reason {
	for _, o := range q.observationsOn(ctx, node).byObject[nodeKey(node)] {
		if matches(o.Reason) {
			return failedStep("on node "+node+", ", o.Reason)
		}
	}
	return nil
}

// failedStep turns a node's observation into a step of a connection check.
func failedStep(prefix string, r *messages.Reason) *messages.Reason {
	return why.Stuck(why.Code(r.Code), "%s", phrase.Admin(prefix+r.Name+" "+r.Text, "a node on the connection's path has a failure: ask an administrator"))
}

// dnsServerFailure returns nil if the DNS server on the client's node can resolve the Service.
func (c *connection) dnsServerFailure(ctx context.Context) *messages.Reason {
	return c.nodeFailure(ctx, c.client.Spec.NodeName, func(r *messages.Reason) bool {
		return r.Name == "host/dns" || r.Code == "UpstreamDNSFailing" && c.service.Spec.Type == corev1.ServiceTypeExternalName
	})
}

// checkNetwork returns nil if the connection stays on a node whose Service rules are current.
func (c *connection) checkNetwork(ctx context.Context) *messages.Reason {
	clientNode := c.client.Spec.NodeName
	if r := c.nodeFailure(ctx, clientNode, func(r *messages.Reason) bool { return r.Code == "ServiceRulesFailed" }); r != nil && !c.headless() {
		return r
	}
	nodes := []string{clientNode}
	for _, e := range c.endpoints[:min(len(c.endpoints), maxEndpoints)] {
		if e.pod != nil && !e.pod.Spec.HostNetwork && !slices.Contains(nodes, e.pod.Spec.NodeName) {
			nodes = append(nodes, e.pod.Spec.NodeName)
		}
	}
	if len(nodes) == 1 {
		return nil
	}
	paths := c.findBrokenPaths(ctx, nodes)[clientNode]
	for _, node := range nodes {
		if r := paths[node]; r != nil {
			return failedStep("", r)
		}
		r := c.nodeFailure(ctx, node, func(r *messages.Reason) bool { return r.Code == "ForwardingBlocked" })
		needsForwarding := node != clientNode || !c.client.Spec.HostNetwork
		if r != nil && needsForwarding {
			return r
		}
	}
	return why.Done("no probe between the nodes of the client and the endpoints has failed")
}
