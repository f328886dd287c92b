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
	s.tally(m, t, 1)
}

func (s *state) vacate(m *machine, key api.Key) *tenant {
	t := m.tenants[key]
	delete(m.tenants, key)
	m.used.Remove(key)
	s.tally(m, t, -1)
	return t
}

func (s *state) tally(m *machine, t *tenant, by int) {
	if m.node == nil {
		return
	}
	for _, w := range t.wishes {
		if domain, ok := m.node.Labels[w.label]; ok {
			if w.from[domain] += by; w.from[domain] == 0 {
				delete(w.from, domain)
			}
		}
	}
	for _, c := range s.counts {
		if c.pods(t.pod) {
			if domain, ok := c.domain(m.node); ok {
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
	for _, t := range m.tenants {
		s.tally(m, t, 1)
	}
}

// count is how many of some pods each domain has.
type count struct {
	label string
	pods  func(*corev1.Pod) bool
	nodes func(*corev1.Node) bool // on which they count; nil: all

	in     map[string]int // by domain, also where there is none
	all    int
	least  int         // in any domain
	levels map[int]int // how many domains have so many
}

func (c *count) domain(node *corev1.Node) (string, bool) {
	domain, ok := node.Labels[c.label]
	return domain, ok && (c.nodes == nil || c.nodes(node))
}

// at is the count of a node's domain; false: it is in none.
func (c *count) at(node *corev1.Node) (int, bool) {
	domain, ok := node.Labels[c.label]
	if !ok {
		return 0, false
	}
	return c.in[domain], true
}

// add counts one more, or one less.
func (c *count) add(domain string, by int) {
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
	c.in, c.levels = map[string]int{}, map[int]int{}
	for _, m := range s.machines {
		if m.node == nil {
			continue
		}
		domain, ok := c.domain(m.node)
		if !ok {
			continue
		}
		n := 0
		for _, t := range m.tenants {
			if c.pods(t.pod) {
				n++
			}
		}
		c.in[domain], c.all = c.in[domain]+n, c.all+n
	}
	c.least = c.all
	for _, n := range c.in {
		c.levels[n]++
		c.least = min(c.least, n)
	}
	s.counts[key] = &c
	return &c
}
