package scheduler

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
)

// Each sort of preference gives a machine up to full points, times the weight that
// Kubernetes' default profile has for it. Room, its balance and images have the weight 1.
const (
	full           = 100
	taintWeight    = 3
	affinityWeight = 2 // to nodes, and to pods
	spreadWeight   = 2
)

// best is the machine with most points, among those that the pod fits on. Where Kubernetes
// would draw lots, it is the one with most room.
func (s *state) best(p *seeker, among []*machine) (best *machine) {
	if len(among) == 1 {
		return among[0]
	}
	points, room := s.points(p, among), math.Inf(-1)
	most := slices.Max(points)
	for i, m := range among {
		if points[i] < most {
			continue
		}
		if has := m.room(p.basics); has > room {
			best, room = m, has
		}
	}
	return best
}

// scratch is room for the points of one pod after the other.
type scratch struct {
	points, values []int
	sums           []float64
}

func zeroed[T any](room *[]T, n int) []T {
	*room = append((*room)[:0], make([]T, n)...)
	return *room
}

// points are those of each of them, until the next call.
func (s *state) points(p *seeker, among []*machine) []int {
	points, values := zeroed(&s.scratch.points, len(among)), zeroed(&s.scratch.values, len(among))
	for i, m := range among {
		if points[i] = m.vacancy(p.nominal) + m.balance(p.basics); len(p.luggage.images) > 0 {
			points[i] += p.luggage.points(m)
		}
	}
	measure := func(of func(*machine) int) (least, most int) {
		for i, m := range among {
			values[i] = of(m)
		}
		return slices.Min(values), slices.Max(values)
	}
	award := func(weight int, worth func(value int) int) {
		for i, v := range values {
			points[i] += weight * worth(v)
		}
	}
	if _, most := measure(func(m *machine) int { return m.asks(p.pod) }); most > 0 {
		award(taintWeight, func(v int) int { return full - full*v/most })
	}
	if preferred := preferredNodes(p.pod); preferred != nil {
		if _, most := measure(func(m *machine) int { return int(preferred.Score(m.node)) }); most > 0 {
			award(affinityWeight, func(v int) int { return full * v / most })
		}
	}
	if least, most := measure(func(m *machine) int { return p.company.pull(m) }); most > least {
		award(affinityWeight, func(v int) int { return int(full * (float64(v-least) / float64(most-least))) })
	}
	if should := s.softSpreads(p.pod); len(should) > 0 {
		should.crowds(among, values, zeroed(&s.scratch.sums, len(among)))
		award(spreadWeight, emptier(values))
	}
	return points
}

func preferredNodes(pod *corev1.Pod) *nodeaffinity.PreferredSchedulingTerms {
	a := pod.Spec.Affinity
	if a == nil || a.NodeAffinity == nil {
		return nil
	}
	terms, _ := nodeaffinity.NewPreferredSchedulingTerms(a.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution)
	return terms // nil if one cannot be read: nothing is preferred then
}

// emptier gives full points to the smallest of the crowds, and none where there is no telling.
func emptier(crowds []int) func(int) int {
	most := slices.Max(crowds)
	least := most
	for _, c := range crowds {
		if c >= 0 {
			least = min(least, c)
		}
	}
	return func(crowd int) int {
		switch {
		case crowd < 0:
			return 0
		case most == 0:
			return full
		}
		return full * (most + least - crowd) / most
	}
}

// asks counts the taints by which a machine would rather not have the pod.
func (m *machine) asks(pod *corev1.Pod) (n int) {
	if m.open {
		return 0
	}
	for i := range m.node.Spec.Taints {
		t := &m.node.Spec.Taints[i]
		if t.Effect == corev1.TaintEffectPreferNoSchedule && !schedulingv1.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, t, false) {
			n++
		}
	}
	return n
}
