package scheduler

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/api/nodecheck"
)

// Each criterion scores a node from 0 to maxNodeScore, times its weight in kube-scheduler's default profile.
// Least allocation, balanced allocation and image locality have weight 1.
const (
	maxNodeScore   = 100
	taintWeight    = 3
	affinityWeight = 2 // for both node affinity and pod affinity
	spreadWeight   = 2
	devicesWeight  = 2
)

// selectNode returns the feasible node with the highest score. It breaks ties by free capacity, where
// kube-scheduler picks at random.
func (s *state) selectNode(cycle *cycleState, nodes []*nodeInfo) (best *nodeInfo) {
	if len(nodes) == 1 {
		return nodes[0]
	}
	scores := s.scoreNodes(cycle, nodes)
	bestFree := math.Inf(-1)
	highest := slices.Max(scores)
	for i, ni := range nodes {
		if scores[i] < highest {
			continue
		}
		if free := ni.freeFraction(cycle.core); free > bestFree {
			best, bestFree = ni, free
		}
	}
	return best
}

// scoreBuffers are reused across pods to avoid allocations.
type scoreBuffers struct {
	scores, values []int
	sums           []float64
}

// zeroed resizes buffer to n zero elements, reusing its memory, and returns it.
func zeroed[T any](buffer *[]T, n int) []T {
	*buffer = append((*buffer)[:0], make([]T, n)...)
	return *buffer
}

// scoreNodes returns the total score of each node. The result is valid until the next call.
func (s *state) scoreNodes(cycle *cycleState, nodes []*nodeInfo) []int {
	scores := zeroed(&s.buffers.scores, len(nodes))
	values := zeroed(&s.buffers.values, len(nodes))
	for i, ni := range nodes {
		scores[i] = ni.leastAllocatedScore(cycle.nonZero) + ni.balancedAllocationScore(cycle.core)
		if len(cycle.locality.images) > 0 {
			scores[i] += cycle.locality.score(ni)
		}
	}
	// For each criterion, measure fills values with the raw scores, and award normalizes them and adds them to scores.
	measure := func(of func(*nodeInfo) int) (lowest, highest int) {
		for i, ni := range nodes {
			values[i] = of(ni)
		}
		return slices.Min(values), slices.Max(values)
	}
	award := func(weight int, normalize func(value int) int) {
		for i, v := range values {
			scores[i] += weight * normalize(v)
		}
	}
	if _, highest := measure(func(ni *nodeInfo) int { return ni.countUntoleratedSoftTaints(cycle.pod) }); highest > 0 {
		award(taintWeight, func(v int) int { return maxNodeScore - maxNodeScore*v/highest })
	}
	if preferred := preferredNodeAffinity(cycle.pod); preferred != nil {
		if _, highest := measure(func(ni *nodeInfo) int { return int(preferred.Score(ni.node)) }); highest > 0 {
			award(affinityWeight, func(v int) int { return maxNodeScore * v / highest })
		}
	}
	if lowest, highest := measure(func(ni *nodeInfo) int { return cycle.podAffinity.score(ni) }); highest > lowest {
		award(affinityWeight, func(v int) int { return int(maxNodeScore * (float64(v-lowest) / float64(highest-lowest))) })
	}
	if cycle.devices != nil {
		if _, highest := measure(cycle.devices.score); highest > 0 {
			award(devicesWeight, func(v int) int { return maxNodeScore * v / highest })
		}
	}
	if soft := s.softConstraintsOf(cycle.pod); len(soft) > 0 {
		soft.rawScores(nodes, values, zeroed(&s.buffers.sums, len(nodes)))
		award(spreadWeight, spreadNormalizer(values))
	}
	return scores
}

func preferredNodeAffinity(pod *corev1.Pod) *nodeaffinity.PreferredSchedulingTerms {
	a := pod.Spec.Affinity
	if a == nil || a.NodeAffinity == nil {
		return nil
	}
	terms, _ := nodeaffinity.NewPreferredSchedulingTerms(a.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution)
	return terms // nil if a term is invalid, so no node is preferred
}

// spreadNormalizer maps the lowest raw spread score to maxNodeScore, and that of an ignored node (-1) to 0.
func spreadNormalizer(scores []int) func(int) int {
	highest := slices.Max(scores)
	lowest := highest
	for _, c := range scores {
		if c >= 0 {
			lowest = min(lowest, c)
		}
	}
	return func(score int) int {
		switch {
		case score < 0:
			return 0
		case highest == 0:
			return maxNodeScore
		}
		return maxNodeScore * (highest + lowest - score) / highest
	}
}

// countUntoleratedSoftTaints counts the node's PreferNoSchedule taints that pod does not tolerate. The network taint counts
// too, because a hostNetwork pod that it spares cannot reach other nodes' pods from there.
func (ni *nodeInfo) countUntoleratedSoftTaints(pod *corev1.Pod) (n int) {
	if ni.unrestricted {
		return 0
	}
	for i := range ni.node.Spec.Taints {
		t := &ni.node.Spec.Taints[i]
		isSoft := t.Effect == corev1.TaintEffectPreferNoSchedule || nodecheck.PodNetwork.IsTaint(*t)
		if isSoft && !schedulingv1.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, t, comparisonOperators) {
			n++
		}
	}
	return n
}
