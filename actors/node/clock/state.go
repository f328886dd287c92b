package clock

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"
)

const (
	maxSkew = 10 * time.Second
	// roundSize is how many nodes a round measures in turn. It also measures up to as many skewed nodes again.
	roundSize = 32
)

// state holds how far the other nodes' clocks are ahead of this node's.
type state struct {
	node    string                   // this node; it is not in offsets, so its offset reads as 0
	offsets map[string]time.Duration // of the nodes that have responded
	cursor  int                      // the round-robin position in the list of nodes
}

// skew is how far the clock of node is ahead of that of reference.
type skew struct {
	node, reference string
	offset          time.Duration
}

func (s *state) isSkewed(node string) bool { return s.offsets[node].Abs() > maxSkew }

func (s *state) skewedNodes() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.offsets)), func(node string) bool { return !s.isSkewed(node) })
}

// nextRound forgets deleted nodes, and returns the nodes to measure.
func (s *state) nextRound(nodes []string) []string {
	exists := sets.New(nodes...)
	maps.DeleteFunc(s.offsets, func(node string, _ time.Duration) bool { return !exists.Has(node) })
	skewed := s.skewedNodes()
	next := sets.New(skewed[:min(len(skewed), roundSize)]...)
	for range min(len(nodes), roundSize) {
		s.cursor = (s.cursor + 1) % len(nodes)
		next.Insert(nodes[s.cursor])
	}
	return sets.List(next)
}

// skews returns the nodes whose clocks differ from the median clock. Of two nodes that differ, it returns both.
func (s *state) skews() (all []skew) {
	nodes := append(slices.Sorted(maps.Keys(s.offsets)), s.node)
	slices.SortStableFunc(nodes, func(a, b string) int { return cmp.Compare(s.offsets[a], s.offsets[b]) })
	for i, node := range nodes {
		// An even number of nodes has two medians. Compare each node with the one in the other half.
		reference := nodes[len(nodes)/2]
		if i >= len(nodes)/2 {
			reference = nodes[(len(nodes)-1)/2]
		}
		if offset := s.offsets[node] - s.offsets[reference]; offset.Abs() > maxSkew {
			all = append(all, skew{node, reference, offset})
		}
	}
	return all
}
