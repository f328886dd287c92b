package servers

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

// orphanGrace is how long a Raft member may have no Node. The Node of a cluster's first server is not written
// immediately.
const orphanGrace = 10 * time.Second

// change adds or removes one member.
type change struct {
	id, address string
	remove      bool
}

// addition returns the change that adds n. Its id is empty if n is not a server.
func addition(n *corev1.Node) change {
	return change{id: n.Annotations[api.JournalAnnotation], address: api.AddressOf(n)}
}

// state tracks failed changes and the members that have no Node.
type state struct {
	self          string
	hadNode       bool // this server's Node has been seen
	orphanedSince map[string]time.Time
	failed        map[change]bool // cleared once all remaining changes have failed
}

// next returns the next change, or nil and the delay until the next check. It skips failed changes, so that a dead
// server, for example, does not block a join.
func (s *state) next(nodes []*corev1.Node, servers map[string]string, now time.Time) (*change, time.Duration) {
	changes, again := s.changes(nodes, servers, now)
	for _, next := range changes {
		if !s.failed[next] {
			return &next, 0
		}
	}
	clear(s.failed)
	if len(changes) > 0 {
		again = retryDelay
	}
	return nil, again
}

// changes returns all needed changes in order, and the delay until the next check.
//
// Removals come first. A replacement that voted beside its deleted predecessor would raise the quorum from two of
// three to three of four, so that three apparently healthy servers could not survive one failure.
func (s *state) changes(nodes []*corev1.Node, servers map[string]string, now time.Time) (changes []change, again time.Duration) {
	wanted := map[string]string{}
	for _, n := range nodes {
		if add := addition(n); add.id != "" && add.address != "" {
			wanted[add.id] = add.address
		}
	}
	if _, ok := wanted[s.self]; ok {
		s.hadNode = true
	} else if s.hadNode && len(wanted) > 0 && servers[s.self] != "" { // its Node was deleted, so the other servers no longer accept it
		changes = append(changes, change{id: s.self, remove: true})
	}
	again = resyncPeriod
	removalPending := false
	since := map[string]time.Time{}
	for _, id := range slices.Sorted(maps.Keys(servers)) {
		_, hasNode := wanted[id]
		skipSelf := id == s.self && (s.hadNode || len(wanted) == 0)
		if hasNode || skipSelf {
			continue // the leader's own removal is handled above, and needs a successor
		}
		since[id] = now
		if began, ok := s.orphanedSince[id]; ok {
			since[id] = began
		}
		if rest := orphanGrace - now.Sub(since[id]); rest > 0 {
			again = min(again, rest)
			removalPending = removalPending || id != s.self
		} else {
			changes = append(changes, change{id: id, remove: true})
		}
	}
	s.orphanedSince = since
	if removalPending {
		return changes, again
	}
	for _, id := range slices.Sorted(maps.Keys(wanted)) {
		if _, isMember := servers[id]; !isMember && id != s.self {
			changes = append(changes, change{id: id, address: wanted[id]})
		}
	}
	return changes, again
}
