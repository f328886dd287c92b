package scheduler

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// term is one of a pod's affinity or anti-affinity to other pods
// (https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/).
type term struct {
	*corev1.PodAffinityTerm
	required bool
	weight   int // above 0 it draws, below it repels
}

func termsOf(pod *corev1.Pod) (all []term) {
	add := func(sign int, required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm) {
		for i := range required {
			all = append(all, term{&required[i], true, sign})
		}
		for i := range preferred {
			all = append(all, term{&preferred[i].PodAffinityTerm, false, sign * int(preferred[i].Weight)})
		}
	}
	if pod.Spec.Affinity == nil {
		return nil
	}
	if a := pod.Spec.Affinity.PodAffinity; a != nil {
		add(1, a.RequiredDuringSchedulingIgnoredDuringExecution, a.PreferredDuringSchedulingIgnoredDuringExecution)
	}
	if a := pod.Spec.Affinity.PodAntiAffinity; a != nil {
		add(-1, a.RequiredDuringSchedulingIgnoredDuringExecution, a.PreferredDuringSchedulingIgnoredDuringExecution)
	}
	return all
}

// selector matches nothing if there is none, or one that the API should not have taken.
func selector(s *metav1.LabelSelector) labels.Selector {
	compiled, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return labels.Nothing()
	}
	return compiled
}

// means tells which pods are meant by all of these terms, of a pod in that namespace.
func (s *state) means(namespace string, terms ...term) func(badge) bool {
	if len(terms) == 0 {
		return func(badge) bool { return true }
	}
	t, others := terms[0], s.means(namespace, terms[1:]...)
	named, selected, pods := t.Namespaces, selector(t.NamespaceSelector), selector(t.LabelSelector)
	if len(named) == 0 && t.NamespaceSelector == nil {
		named = []string{namespace}
	}
	return func(p badge) bool {
		return (slices.Contains(named, p.namespace) || t.NamespaceSelector != nil && selected.Matches(s.namespaces[p.namespace])) &&
			pods.Matches(p.labels) && others(p)
	}
}

// markOf is one of all the pods that a term means.
func (s *state) markOf(namespace string, t term) mark {
	if len(t.Namespaces) > 1 || t.NamespaceSelector != nil {
		return mark{}
	}
	if len(t.Namespaces) == 1 {
		namespace = t.Namespaces[0]
	}
	return s.rarest(namespace, selector(t.LabelSelector))
}

// wish is a term that pods have which have a place: it binds those that come later, too.
type wish struct {
	*topology
	key     string
	mark    mark
	means   func(badge) bool
	bans    bool
	weight  int
	holders int
	from    byDomain // how many of them each domain has
}

// wishesOf are a pod's, until they are given to unwish.
func (s *state) wishesOf(pod *corev1.Pod) (all []*wish) {
	for _, t := range termsOf(pod) {
		key := fmt.Sprint(t.required, t.weight, " ", pod.Namespace, t.String())
		w := s.wishes[key]
		if w == nil {
			w = &wish{key: key, topology: s.topology(t.TopologyKey), means: s.means(pod.Namespace, t), bans: t.required && t.weight < 0, weight: t.weight, from: byDomain{}}
			w.mark, s.wishes[key] = s.markOf(pod.Namespace, t), w
			s.wishing.add(w.mark, w)
		}
		w.holders++
		all = append(all, w)
	}
	return all
}

func (s *state) unwish(t *tenant) {
	for _, w := range t.wishes {
		if w.holders--; w.holders == 0 {
			delete(s.wishes, w.key)
			s.wishing.remove(w.mark, w)
		}
	}
}

func (w *wish) at(m *machine) int { return w.from[w.of[m.number]] }

// company is what a pod that looks for a place asks of other pods, and they of it.
type company struct {
	needs, shuns []*count
	likes        []liking
	founder      bool // it is one of those that it needs, so it may be the first
	banned       []*wish
	wanted       []*wish
}

type liking struct {
	*count
	weight int
}

func (s *state) companyOf(pod *corev1.Pod) (c company) {
	of := func(label string, terms ...term) *count {
		return s.count(fmt.Sprint(label, " ", pod.Namespace, terms), func() count {
			return count{topology: s.topology(label), mark: s.markOf(pod.Namespace, terms[0]), pods: s.means(pod.Namespace, terms...)}
		})
	}
	var needed []term
	for _, t := range termsOf(pod) {
		switch {
		case !t.required:
			c.likes = append(c.likes, liking{of(t.TopologyKey, t), t.weight})
		case t.weight < 0:
			c.shuns = append(c.shuns, of(t.TopologyKey, t))
		default:
			needed = append(needed, t)
		}
	}
	for _, t := range needed { // one and the same pod must meet all of them
		c.needs = append(c.needs, of(t.TopologyKey, needed...))
		c.founder = c.needs[0].pods(badgeOf(pod))
	}
	for w := range s.wishing.about(badgeOf(pod)) {
		switch {
		case !w.means(badgeOf(pod)):
		case w.bans:
			c.banned = append(c.banned, w)
		default:
			c.wanted = append(c.wanted, w)
		}
	}
	return c
}

// against is what of it keeps the pod from a node.
func (c *company) against(m *machine) []obstacle {
	first := c.founder && !slices.ContainsFunc(c.needs, func(n *count) bool { return n.all > 0 })
	for _, need := range c.needs {
		if n, ok := need.at(m); !ok || n == 0 && !first {
			return []obstacle{{kind: lonely, label: need.label}}
		}
	}
	for _, shun := range c.shuns {
		if n, _ := shun.at(m); n > 0 {
			return []obstacle{{kind: shunning, label: shun.label}}
		}
	}
	if slices.ContainsFunc(c.banned, func(w *wish) bool { return w.at(m) > 0 }) {
		return []obstacle{{kind: banned}}
	}
	return nil
}

// pull is how much speaks for a node.
func (c *company) pull(m *machine) (sum int) {
	for _, l := range c.likes {
		n, _ := l.at(m)
		sum += n * l.weight
	}
	for _, w := range c.wanted {
		sum += w.at(m) * w.weight
	}
	return sum
}
