package scheduler

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
)

// Affinity and spreading ask how many pods of some sort are in a domain: on all the
// machines that have one value of a label. Such counts are made once and then kept up
// to date, where Kubernetes counts the whole cluster again for each pod
// (docs/internals/adr/0003-counts-that-are-kept.md).

// So many counts are kept. One without a mark costs a little for every pod that comes or goes.
const (
	mostCounts   = 4096
	mostUnmarked = 256
)

// tenant is a pod that has a place, or for which one is held. It does not keep the pod: that
// would be two fifths of a large leader's heap.
type tenant struct {
	badge
	uid     types.UID
	claims  []api.Key
	targets []*corev1.ISCSIVolumeSource
	at      *machine
	demand  fit.Demand
	nominal nominal
	wishes  []*wish
}

func (s *state) tenant(pod *corev1.Pod) *tenant {
	like := s.likeness(pod)
	return &tenant{
		badge: like.badge, uid: pod.UID, claims: api.ClaimsOf(pod), targets: targetsOf(pod),
		demand: like.demand, nominal: like.nominal, wishes: s.wishesOf(pod),
	}
}

// likeness is what the pods of one template have in common.
type likeness struct {
	of      *corev1.Pod
	badge   badge
	demand  fit.Demand
	nominal nominal
}

// likeness shares its maps with that of the pod before, where they are equal. Pods of one
// template mostly come in a row, and maps of their own would be a tenth of a large leader's heap.
func (s *state) likeness(pod *corev1.Pod) likeness {
	if s.last.of == pod {
		return s.last
	}
	next := likeness{pod, badgeOf(pod), fit.Of(pod), nominalOf(pod)}
	if maps.Equal(next.badge.labels, s.last.badge.labels) {
		next.badge.labels = s.last.badge.labels
	}
	if next.demand.Equal(s.last.demand) {
		next.demand = s.last.demand
	}
	s.last = next
	return next
}

// enter counts a tenant on a machine, vacate no more.
func (s *state) enter(m *machine, key api.Key, t *tenant) {
	m.tenants[key], t.at = t, m
	m.used.Add(key, t.demand)
	m.nominal.add(t.nominal, 1)
	m.sum()
	s.tally(t, 1)
}

func (s *state) vacate(m *machine, key api.Key) *tenant {
	t := m.tenants[key]
	delete(m.tenants, key)
	m.used.Remove(key)
	m.nominal.add(t.nominal, -1)
	m.sum()
	s.tally(t, -1)
	return t
}

// tally counts a tenant once more, or once less.
func (s *state) tally(t *tenant, by int) {
	if t.at.node == nil {
		return
	}
	for m := range t.marks() {
		if by > 0 {
			s.tenants.add(m, t)
		} else {
			s.tenants.remove(m, t)
		}
	}
	for _, w := range t.wishes {
		w.from.add(w.of[t.at.number], by)
	}
	for c := range s.counting.about(t.badge) {
		c.tally(t, by)
	}
}

// relabel gives a machine a Node with other labels or taints, or none.
func (s *state) relabel(m *machine, node *corev1.Node) {
	s.dropCounts()
	for _, t := range m.tenants {
		s.tally(t, -1)
	}
	m.node = node
	m.sum()
	for _, t := range s.topologies {
		t.see(m)
	}
	for _, t := range m.tenants {
		s.tally(t, 1)
	}
}

func (s *state) dropCounts() {
	clear(s.counts)
	clear(s.counting)
}

// byDomain has a number for each domain, but no zero.
type byDomain map[int]int

func (b byDomain) add(domain, by int) {
	if b[domain] += by; b[domain] == 0 || domain == nowhere {
		delete(b, domain)
	}
}

// count is how many of some pods each domain has.
type count struct {
	*topology
	mark  mark // of all those pods
	pods  func(badge) bool
	nodes func(*corev1.Node) bool // on which they count; nil: all
	even  bool                    // somebody asks which domain has least

	in  byDomain
	all int

	// If even:
	domains int         // that have one of those nodes
	least   int         // in any of them
	levels  map[int]int // how many of them have so many
}

func (c *count) domain(m *machine) (int, bool) {
	domain := c.of[m.number]
	return domain, domain != nowhere && (c.nodes == nil || c.nodes(m.node))
}

// at is the count of a machine's domain; false: it is in none.
func (c *count) at(m *machine) (int, bool) {
	domain := c.of[m.number]
	return c.in[domain], domain != nowhere
}

// tally counts one more or one less, if the tenant is one of those pods.
func (c *count) tally(t *tenant, by int) {
	if !c.pods(t.badge) {
		return
	}
	domain, ok := c.domain(t.at)
	if !ok {
		return
	}
	was := c.in[domain]
	c.in.add(domain, by)
	if c.all += by; !c.even {
		return
	}
	c.levels[was]--
	c.levels[was+by]++
	if was+by < c.least || c.levels[c.least] == 0 {
		c.least = was + by
	}
}

// count is the one that key stands for. If it is not kept, define says what to count.
func (s *state) count(key string, define func() count) *count {
	if c := s.counts[key]; c != nil {
		return c
	}
	c := define()
	if c.in = (byDomain{}); c.even {
		counted := make([]bool, len(c.numbers))
		for _, m := range s.sorted {
			if m.node == nil { // a pod names it, and no topology may know of it
				continue
			}
			if domain, ok := c.domain(m); ok && !counted[domain] {
				counted[domain] = true
				c.domains++
			}
		}
		c.levels = map[int]int{0: c.domains}
	}
	for t := range s.tenants[c.mark] {
		c.tally(t, 1)
	}
	s.counts[key] = &c
	s.counting.add(c.mark, &c)
	return &c
}
