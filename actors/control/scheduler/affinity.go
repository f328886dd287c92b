package scheduler

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// affinityTerm is one inter-pod affinity or anti-affinity term of a pod
// (https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/).
type affinityTerm struct {
	*corev1.PodAffinityTerm
	required bool
	weight   int // positive for affinity, negative for anti-affinity
}

func affinityTermsOf(pod *corev1.Pod) (all []affinityTerm) {
	add := func(sign int, required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm) {
		for i := range required {
			all = append(all, affinityTerm{&required[i], true, sign})
		}
		for i := range preferred {
			all = append(all, affinityTerm{&preferred[i].PodAffinityTerm, false, sign * int(preferred[i].Weight)})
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

// compileSelector converts s. A nil or invalid selector matches nothing.
func compileSelector(s *metav1.LabelSelector) labels.Selector {
	compiled, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return labels.Nothing()
	}
	return compiled
}

// termMatcher returns a predicate for the pods that match all terms. namespace is that of the terms' owner.
func (s *state) termMatcher(namespace string, terms ...affinityTerm) func(podMeta) bool {
	if len(terms) == 0 {
		return func(podMeta) bool { return true }
	}
	t := terms[0]
	matchesOtherTerms := s.termMatcher(namespace, terms[1:]...)
	namespaceSelector := compileSelector(t.NamespaceSelector)
	podSelector := compileSelector(t.LabelSelector)
	namespaces := t.Namespaces
	if len(namespaces) == 0 && t.NamespaceSelector == nil {
		namespaces = []string{namespace}
	}
	return func(p podMeta) bool {
		inNamespace := slices.Contains(namespaces, p.namespace) || t.NamespaceSelector != nil && namespaceSelector.Matches(s.namespaces[p.namespace])
		return inNamespace && podSelector.Matches(p.labels) && matchesOtherTerms(p)
	}
}

// termIndexKey returns an index key that every pod matching t has.
func (s *state) termIndexKey(namespace string, t affinityTerm) indexKey {
	if len(t.Namespaces) > 1 || t.NamespaceSelector != nil {
		return indexKey{}
	}
	if len(t.Namespaces) == 1 {
		namespace = t.Namespaces[0]
	}
	return s.mostSelectiveKey(namespace, compileSelector(t.LabelSelector))
}

// existingTerm is an affinity term of assigned or nominated pods. It also constrains the pods scheduled later.
type existingTerm struct {
	*topology
	key      string   // in state.terms
	indexKey indexKey // in state.termIndex
	matches  func(podMeta) bool
	forbids  bool // required anti-affinity; other terms only affect the score
	weight   int
	refs     int
	owners   domainCounts // the number of pods with this term in each domain
}

// acquireTerms returns the pod's terms, which are shared and reference-counted. Call releaseTerms afterwards.
func (s *state) acquireTerms(pod *corev1.Pod) (all []*existingTerm) {
	for _, t := range affinityTermsOf(pod) {
		key := fmt.Sprint(t.required, t.weight, " ", pod.Namespace, t.String())
		term := s.terms[key]
		if term == nil {
			term = &existingTerm{key: key, topology: s.topology(t.TopologyKey), matches: s.termMatcher(pod.Namespace, t), forbids: t.required && t.weight < 0, weight: t.weight, owners: domainCounts{}}
			term.indexKey = s.termIndexKey(pod.Namespace, t)
			s.terms[key] = term
			s.termIndex.add(term.indexKey, term)
		}
		term.refs++
		all = append(all, term)
	}
	return all
}

func (s *state) releaseTerms(info *podInfo) {
	for _, term := range info.terms {
		term.refs--
		if term.refs == 0 {
			delete(s.terms, term.key)
			s.termIndex.remove(term.indexKey, term)
		}
	}
}

func (term *existingTerm) ownersInDomain(ni *nodeInfo) int {
	return term.owners[term.domainOf[ni.index]]
}

// podAffinityState is the InterPodAffinity state of an incoming pod: its terms, and existing terms that match it.
type podAffinityState struct {
	affinity, antiAffinity []*podCount
	preferred              []weightedCount
	matchesSelf            bool // the pod matches its own required affinity, so it may be the first of its group
	existingAntiAffinity   []*existingTerm
	existingScored         []*existingTerm
}

type weightedCount struct {
	*podCount
	weight int
}

func (s *state) podAffinityStateOf(pod *corev1.Pod) (c podAffinityState) {
	countFor := func(label string, terms ...affinityTerm) *podCount {
		return s.cachedCount(fmt.Sprint(label, " ", pod.Namespace, terms), func() podCount {
			return podCount{topology: s.topology(label), indexKey: s.termIndexKey(pod.Namespace, terms[0]), matchesPod: s.termMatcher(pod.Namespace, terms...)}
		})
	}
	var needed []affinityTerm
	for _, t := range affinityTermsOf(pod) {
		switch {
		case !t.required:
			c.preferred = append(c.preferred, weightedCount{countFor(t.TopologyKey, t), t.weight})
		case t.weight < 0:
			c.antiAffinity = append(c.antiAffinity, countFor(t.TopologyKey, t))
		default:
			needed = append(needed, t)
		}
	}
	for _, t := range needed { // a single pod must match all required affinity terms
		c.affinity = append(c.affinity, countFor(t.TopologyKey, needed...))
		c.matchesSelf = c.affinity[0].matchesPod(podMetaOf(pod)) // all entries match the same pods
	}
	for term := range s.termIndex.candidates(podMetaOf(pod)) {
		switch {
		case !term.matches(podMetaOf(pod)):
		case term.forbids:
			c.existingAntiAffinity = append(c.existingAntiAffinity, term)
		default:
			c.existingScored = append(c.existingScored, term)
		}
	}
	return c
}

// filter checks the required affinity and anti-affinity terms against a node.
func (c *podAffinityState) filter(ni *nodeInfo) []filterFailure {
	// If no pod matches yet, a pod that matches itself may go to any domain. Otherwise its group could never start.
	first := c.matchesSelf && !slices.ContainsFunc(c.affinity, func(n *podCount) bool { return n.total > 0 })
	for _, need := range c.affinity {
		if n, ok := need.inDomain(ni); !ok || n == 0 && !first {
			return []filterFailure{{kind: podAffinityMismatch, topologyKey: need.label}}
		}
	}
	for _, anti := range c.antiAffinity {
		if n, _ := anti.inDomain(ni); n > 0 {
			return []filterFailure{{kind: podAntiAffinityConflict, topologyKey: anti.label}}
		}
	}
	if slices.ContainsFunc(c.existingAntiAffinity, func(term *existingTerm) bool { return term.ownersInDomain(ni) > 0 }) {
		return []filterFailure{{kind: existingAntiAffinityConflict}}
	}
	return nil
}

// score returns the node's inter-pod affinity score before normalization.
func (c *podAffinityState) score(ni *nodeInfo) (sum int) {
	for _, l := range c.preferred {
		n, _ := l.inDomain(ni)
		sum += n * l.weight
	}
	for _, term := range c.existingScored {
		sum += term.ownersInDomain(ni) * term.weight
	}
	return sum
}
