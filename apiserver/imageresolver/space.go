package imageresolver

import (
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// This file checks whether the pulls have left space for a pod. Nodes measure their disks for each query, because
// the taint for disk pressure arrives later. A tenant learns no more than the events of a pending pod would show.

// Shortage is what a node has too little disk space for.
type Shortage struct {
	Pods    bool `json:"pods"`
	Journal bool `json:"journal"`
}

// findFullDisk describes the disk that has no space for the query's pod, or returns "".
func (s *Service) findFullDisk(ctx context.Context, q Query) string {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	nodes := journal.ListOrSkip[*corev1.Node](s.config.Hub(), "")
	if s.journalIsFull(ctx, nodes) {
		return "the journal's disk is nearly full"
	}
	peers := s.config.Servers()
	maps.Copy(peers, s.config.Workers())
	replaced := journal.GetOrSkip[*corev1.Pod](s.config.Hub(), q.Admitted.Namespace, q.Replaces)
	full := blockingNode(q.Admitted, replaced, nodes, func(node string) bool {
		if node == s.config.Node {
			return s.config.Shortage().Pods
		}
		response, err := post(ctx, peers[node], node, nodeRequest{Measure: true})
		return err == nil && response.Shortage.Pods // for an older node, the taint decides
	})
	if full == "" {
		return ""
	}
	return fmt.Sprintf("the disk of node %s is nearly full", full)
}

// journalIsFull reports whether no server is known to have space. A leader without space hands over to one that has.
func (s *Service) journalIsFull(ctx context.Context, nodes []*corev1.Node) bool {
	if !s.config.Shortage().Journal {
		return false
	}
	servers := s.config.Servers()
	return !slices.ContainsFunc(nodes, func(n *corev1.Node) bool {
		if servers[n.Name] == nil || witness.Is(n) {
			return false
		}
		response, err := post(ctx, servers[n.Name], n.Name, nodeRequest{Measure: true})
		return err == nil && !response.Shortage.Journal
	})
}

// blockingNode returns the node of replaced if its disk is full, and no other node can take pod. Otherwise it
// returns "". A pod with a PVC is assumed to stay on its node.
func blockingNode(pod, replaced *corev1.Pod, nodes []*corev1.Node, lacksSpace func(node string) bool) string {
	if replaced == nil {
		return ""
	}
	isFull := func(n *corev1.Node) bool {
		tainted := slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeDiskPressure })
		return tainted || lacksSpace(n.Name)
	}
	home := replaced.Spec.NodeName
	if !slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return n.Name == home && isFull(n) }) {
		return ""
	}
	takesPod := func(n *corev1.Node) bool { return selects(pod, n) && !repels(n, pod) && !isFull(n) }
	if len(api.ClaimsOf(pod)) == 0 && slices.ContainsFunc(nodes, takesPod) {
		return ""
	}
	return home
}
