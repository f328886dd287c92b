package servers

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

// nameless is how long a server may stand in the journal without a node that
// names it: that of a machine which has just become a cluster's first is not
// written at once.
const nameless = 10 * time.Second

// step is one change of the set of servers.
type step struct {
	id, address string
	remove      bool
}

// addition is the step that a node asks for, if it is a server's.
func addition(n *corev1.Node) step {
	return step{id: n.Annotations[api.JournalAnnotation], address: api.AddressOf(n)}
}

// state remembers since when servers have had no node.
type state struct {
	self     string
	named    bool // this server has had a node
	nameless map[string]time.Time
	failed   map[step]bool // until all that is to be done has failed
}

// next is what to do first, or nil and when to look again. What failed does not
// keep the rest waiting: a server that is dead, say, one that joins.
func (s *state) next(nodes []*corev1.Node, servers map[string]string, now time.Time) (*step, time.Duration) {
	steps, again := s.steps(nodes, servers, now)
	for _, next := range steps {
		if !s.failed[next] {
			return &next, 0
		}
	}
	clear(s.failed)
	if len(steps) > 0 {
		again = addAgain
	}
	return nil, again
}

// steps are all that is to be done, in order, and when there may be more.
func (s *state) steps(nodes []*corev1.Node, servers map[string]string, now time.Time) (steps []step, again time.Duration) {
	wanted := map[string]string{}
	for _, n := range nodes {
		if add := addition(n); add.id != "" && add.address != "" {
			wanted[add.id] = add.address
		}
	}
	if _, ok := wanted[s.self]; ok {
		s.named = true
	} else if s.named && len(wanted) > 0 && servers[s.self] != "" { // it was deleted, and the others do not listen to it any more
		steps = append(steps, step{id: s.self, remove: true})
	}
	for _, id := range slices.Sorted(maps.Keys(wanted)) {
		if at, ok := servers[id]; (!ok || at != wanted[id]) && id != s.self {
			steps = append(steps, step{id: id, address: wanted[id]})
		}
	}
	again = lookEvery
	since := map[string]time.Time{}
	for _, id := range slices.Sorted(maps.Keys(servers)) {
		if _, ok := wanted[id]; ok || id == s.self && (s.named || len(wanted) == 0) {
			continue // this one's turn is above, or nobody could take its place
		}
		since[id] = now
		if began, ok := s.nameless[id]; ok {
			since[id] = began
		}
		if rest := nameless - now.Sub(since[id]); rest > 0 {
			again = min(again, rest)
		} else {
			steps = append(steps, step{id: id, remove: true})
		}
	}
	s.nameless = since
	return steps, again
}
