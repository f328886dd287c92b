package scheduler

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
)

// Affinity and spreading ask how many pods of some sort are in a domain: on all the
// machines that have one value of a label. Such counts are made once and then kept up
// to date, where Kubernetes counts the whole cluster again for each pod
// (docs/adr/0003-counts-that-are-kept.md).

// mostCounts are kept; each costs a little for every pod that comes or goes.
const mostCounts = 256

// tenant is a pod that has a place, or for which one is held.
type tenant struct {
	pod    *corev1.Pod
	demand fit.Demand
	wishes []*wish
}

func (s *state) tenant(pod *corev1.Pod) *tenant { return &tenant{pod, fit.Of(pod), s.wishesOf(pod)} }

// enter counts a tenant on a machine, vacate no more.
func (s *state) enter(m *machine, key api.Key, t *tenant) {
	m.tenants[key] = t
	m.used.Add(key, t.demand)
	m.sum()
	s.tally(m, t, 1)
}

func (s *state) vacate(m *machine, key api.Key) *tenant {
	t := m.tenants[key]
	delete(m.tenants, key)
	m.used.Remove(key)
	m.sum()
	s.tally(m, t, -1)
	return t
}

func (s *state) tally(m *machine, t *tenant, by int) {
	if m.node == nil {
		return
	}
	for _, w := range t.wishes {
		if domain := w.of[m.number]; domain != nowhere {
			if w.from[domain] += by; w.from[domain] == 0 {
				delete(w.from, domain)
			}
		}
	}
	for _, c := range s.counts {
		if c.pods(t.pod) {
			if domain, ok := c.domain(m); ok {
				c.add(domain, by)
			}
		}
	}
}

// relabel gives a machine a Node with other labels or taints, or none.
func (s *state) relabel(m *machine, node *corev1.Node) {
	clear(s.counts)
	for _, t := range m.tenants {
		s.tally(m, t, -1)
	}
	m.node = node
	m.sum()
	for _, t := range s.topologies {
		t.see(m)
	}
	for _, t := range m.tenants {
		s.tally(m, t, 1)
	}
}

// count is how many of some pods each domain has.
type count struct {
	*topology
	pods  func(*corev1.Pod) bool
	nodes func(*corev1.Node) bool // on which they count; nil: all

	in      []int // by domain
	domains int   // that have one of those nodes
	all     int
	least   int         // in any domain
	levels  map[int]int // how many domains have so many
}

func (c *count) domain(m *machine) (int, bool) {
	domain := c.of[m.number]
	return domain, domain != nowhere && (c.nodes == nil || c.nodes(m.node))
}

// at is the count of a machine's domain; false: it is in none.
func (c *count) at(m *machine) (int, bool) {
	if domain := c.of[m.number]; domain != nowhere {
		return c.in[domain], true
	}
	return 0, false
}

// add counts one more, or one less.
func (c *count) add(domain, by int) {
	was := c.in[domain]
	c.in[domain], c.all = was+by, c.all+by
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
	c.in, c.levels = make([]int, len(c.numbers)), map[int]int{}
	counted := make([]bool, len(c.in))
	for _, m := range s.sorted {
		if m.node == nil {
			continue
		}
		domain, ok := c.domain(m)
		if !ok {
			continue
		}
		n := 0
		for _, t := range m.tenants {
			if c.pods(t.pod) {
				n++
			}
		}
		c.in[domain], c.all, counted[domain] = c.in[domain]+n, c.all+n, true
	}
	c.least = c.all
	for domain, n := range c.in {
		if counted[domain] {
			c.levels[n]++
			c.least, c.domains = min(c.least, n), c.domains+1
		}
	}
	s.counts[key] = &c
	return &c
}
