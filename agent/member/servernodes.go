package member

import (
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// serverNodes caches the servers' Node objects. Raft needs them for each of its messages, and
// finding them takes a scan of all Nodes.
type serverNodes struct {
	mu          sync.Mutex
	incarnation uint64 // of the scanned state; a restore changes it
	seq         uint64 // nodes is current as of this change; 0: there was no scan yet
	nodes       []*corev1.Node
}

// list returns the servers' Nodes in hub, sorted by name. The result is shared.
func (s *serverNodes) list(hub *journal.Hub) []*corev1.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := hub.Snapshot()
	if s.outdated(state) {
		s.nodes = nil
		for _, r := range state.List("nodes", "") {
			if n := asServerNode(r); n != nil {
				s.nodes = append(s.nodes, n)
			}
		}
	}
	s.incarnation, s.seq = state.Incarnation(), state.Seq()
	return s.nodes
}

func (s *serverNodes) outdated(state *journal.State) bool {
	if s.seq == 0 || state.Incarnation() != s.incarnation || state.Seq() < s.seq {
		return true
	}
	changes, err := state.Since(s.seq, "nodes")
	return err != nil || slices.ContainsFunc(changes, func(c journal.Changed) bool {
		return asServerNode(c.Old) != nil || asServerNode(c.New) != nil
	})
}

// asServerNode returns nil if r is nil, is a worker's Node, or cannot be decoded.
func asServerNode(r *journal.Record) *corev1.Node {
	node := journal.DecodeOrSkip[*corev1.Node](r)
	if node == nil || node.Annotations[api.JournalAnnotation] == "" {
		return nil
	}
	return node
}
