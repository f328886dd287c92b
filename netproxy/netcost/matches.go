package netcost

import (
	"fmt"
	"maps"
	"reflect"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

const (
	// maxMatches limits Services, NetworkPolicies, workloads and pods without a controller.
	maxMatches = 250_000
	// maxControlledMatches limits pods with a controller. The difference lets a full namespace replace pods and roll
	// out. Clients can forge an owner, so these pods need a limit too.
	maxControlledMatches = 2 * maxMatches
	// maxServiceTerms bounds the work per Service. Ignoring further labels can only raise the count.
	maxServiceTerms = 8
)

// MatchedResources lists the resources whose stored objects make up [Matches].
var MatchedResources = []string{"pods", "services", api.NetworkPolicies}

// Matches counts a namespace's pods once for each Service port and each distinct NetworkPolicy peer that selects
// them. Every node holds that many endpoints and set members. Its zero value is empty.
//
// The count is an upper bound: a selector counts the pods that have its rarest label. That needs only the number of
// pods per label, so no write reads other pods.
//
// The pods of other namespaces do not count, or one tenant's growth could block another's writes. The limit on
// clusterSelectors bounds how often a namespace can select each of them.
type Matches struct {
	pods      int64
	counters  map[label]*counter
	selectors map[podSet]*selector
	inherited int64       // a raised maxControlledMatches; see [Matches.Inherit]
	estimate  *estimate   // nil if it is out of date
	rejected  *corev1.Pod // the last new pod that exceeded the limit, until the next change
}

type label struct{ key, value string }

// counter exists while a pod has its label or a selector refers to it.
type counter struct {
	label
	pods, selectors int64
}

type selector struct {
	namespaces labels.Selector // nil: the selector's own namespace
	terms      [][]*counter    // a selected pod has one label of each term
	uses       int64           // Service ports, or references from policies
}

// ChangesMatches reports whether replacing old by updated can change [Matches], or announces more pods. Either
// object can be nil. It is cheap, because most writes only report a pod's status.
func ChangesMatches(old, updated runtime.Object) bool {
	before, after := podsOf(old), podsOf(updated)
	relabelled := after.count > 0 && !maps.Equal(before.labels, after.labels)
	if before.planned || after.planned {
		return after.count > before.count || relabelled
	}
	podsChanged := before.count != after.count || relabelled
	return podsChanged || hasSelectors(old) || hasSelectors(updated)
}

func hasSelectors(o runtime.Object) bool {
	switch o.(type) {
	case *corev1.Service, *networkingv1.NetworkPolicy:
		return true
	}
	return false
}

// podGroup is a pod, or the pods that a workload plans to have.
type podGroup struct {
	labels  map[string]string
	count   int64
	planned bool
}

func podsOf(o runtime.Object) podGroup {
	plan := func(template *corev1.PodTemplateSpec, replicas *int32) podGroup {
		return podGroup{labels: template.Labels, count: int64(ptr.Deref(replicas, 1)), planned: true}
	}
	switch o := o.(type) {
	case *corev1.Pod:
		if !api.Ended(o.Status.Phase) {
			return podGroup{labels: o.Labels, count: 1}
		}
	case *appsv1.Deployment:
		return plan(&o.Spec.Template, o.Spec.Replicas)
	case *appsv1.StatefulSet:
		return plan(&o.Spec.Template, o.Spec.Replicas)
	case *appsv1.ReplicaSet:
		return plan(&o.Spec.Template, o.Spec.Replicas)
	case *corev1.ReplicationController:
		if o.Spec.Template != nil {
			return plan(o.Spec.Template, o.Spec.Replicas)
		}
	}
	return podGroup{}
}

// Replace records a change of an object, regardless of the limits. Either object can be nil. Workloads are ignored,
// because their pods count once they exist.
func (m *Matches) Replace(old, updated runtime.Object) {
	if podsOf(old).planned || podsOf(updated).planned {
		return
	}
	m.replace(old, updated)
	m.rejected = nil
	if hasSelectors(old) || hasSelectors(updated) {
		m.estimate = nil
	} else if pod, ok := updated.(*corev1.Pod); ok && m.estimate != nil {
		m.estimate.matches += m.estimate.increase(pod)
	}
}

// Check returns an error if replacing old by updated would grow the count beyond its limit. namespace holds the
// labels of the Namespace. A workload is checked as if its additional pods existed, so that the client that scales it
// gets the error, and the reserve for replacements stays free.
func (m *Matches) Check(old, updated runtime.Object, namespace labels.Set) error {
	limit := int64(maxMatches)
	pod, _ := updated.(*corev1.Pod)
	if pod != nil && metav1.GetControllerOfNoCopy(pod) != nil {
		limit = max(maxControlledMatches, m.inherited)
	}
	if pod != nil && old == nil {
		if m.admitsPod(pod, namespace, limit) {
			return nil
		}
	} else if m.fits(old, updated, namespace, limit) {
		return nil
	}
	// The message omits the count, because a controller writes an Event whenever the message changes.
	return fmt.Errorf("the namespace would exceed its limit of %d pod matches (each pod counts once per Service port and NetworkPolicy peer that selects it): "+
		"narrow the selectors, remove ports or pods, or use another namespace", limit)
}

// fits tries a replacement. An amount that already exceeds the limit can stay or shrink.
func (m *Matches) fits(old, updated runtime.Object, namespace labels.Set, limit int64) bool {
	m.replace(old, updated)
	after := m.count(namespace)
	m.replace(updated, old)
	if onlyAddsPods := old == nil && podsOf(updated).count > 0; !onlyAddsPods {
		m.estimate = nil // it describes the trial, which can have fewer matches
	}
	return after <= limit || after <= m.count(namespace)
}

// admitsPod is fits for a new pod, with shortcuts for the many equal pods of a controller.
func (m *Matches) admitsPod(pod *corev1.Pod, namespace labels.Set, limit int64) bool {
	if e := m.estimate; e != nil && maps.Equal(e.namespace, namespace) {
		if increase := e.increase(pod); increase == 0 || e.matches+increase <= limit {
			return true
		}
		sameOwner := m.rejected != nil && reflect.DeepEqual(m.rejected.OwnerReferences, pod.OwnerReferences)
		if sameOwner && maps.Equal(m.rejected.Labels, pod.Labels) {
			return false
		}
	}
	if m.fits(nil, pod, namespace, limit) {
		return true
	}
	m.rejected = pod
	return false
}

// Inherit keeps pods replaceable in a namespace that is above all limits, as after an upgrade, a restore or an
// exemption. It raises the limit to the count, rounded up to a multiple of maxControlledMatches. Each new leader calls
// it, so a fixed margin above the count would let the namespace grow without bound.
func (m *Matches) Inherit(namespace labels.Set) {
	multiples := (m.count(namespace) + maxControlledMatches - 1) / maxControlledMatches
	m.inherited = max(m.inherited, multiples*maxControlledMatches)
}

// count returns the matches, and renews m.estimate.
func (m *Matches) count(namespace labels.Set) int64 {
	e := &estimate{namespace: namespace, perLabel: map[label]int64{}}
	for id, s := range m.selectors {
		if s.namespaces != nil && !s.namespaces.Matches(namespace) {
			continue
		}
		weight := int64(1)
		if id.measure == servicePorts {
			weight = s.uses
		}
		rarest, pods := s.rarestTerm(m.pods)
		e.matches += weight * max(pods, 0) // Check subtracts planned pods, which may not exist
		if rarest == nil {
			e.perPod += weight
		}
		for _, c := range rarest {
			e.perLabel[c.label] += weight
		}
	}
	m.estimate, m.rejected = e, nil
	return e.matches
}

// rarestTerm returns the term with the fewest pods, and their number. Without terms, that is allPods.
func (s *selector) rarestTerm(allPods int64) (rarest []*counter, pods int64) {
	pods = allPods
	for _, term := range s.terms {
		var withLabel int64
		for _, c := range term {
			withLabel += c.pods
		}
		if rarest == nil || withLabel < pods {
			rarest, pods = term, withLabel
		}
	}
	return rarest, pods
}

// estimate is an upper bound of the count while only pods change. It spares most new pods a pass over all selectors,
// which would stall other writes when a controller creates hundreds of pods.
type estimate struct {
	namespace labels.Set
	matches   int64
	perPod    int64           // what any pod adds
	perLabel  map[label]int64 // what a pod adds through the selectors whose rarest label this was
}

// increase returns the most that pod can add.
func (e *estimate) increase(pod *corev1.Pod) int64 {
	n := e.perPod
	for key, value := range pod.Labels {
		n += e.perLabel[label{key, value}]
	}
	return n
}

func (m *Matches) replace(old, updated runtime.Object) {
	if m.counters == nil {
		m.counters, m.selectors = map[label]*counter{}, map[podSet]*selector{}
	}
	m.add(updated, 1)
	m.add(old, -1)
}

func (m *Matches) add(o runtime.Object, sign int64) {
	switch o := o.(type) {
	case *corev1.Service:
		if len(o.Spec.Selector) == 0 || o.Spec.Type == corev1.ServiceTypeExternalName {
			return
		}
		pods := &metav1.LabelSelector{MatchLabels: map[string]string{}}
		keys := slices.Sorted(maps.Keys(o.Spec.Selector))
		for _, key := range keys[:min(len(keys), maxServiceTerms)] {
			pods.MatchLabels[key] = o.Spec.Selector[key]
		}
		m.addSelector(newPodSet(servicePorts, pods, networkingv1.NetworkPolicyPeer{PodSelector: pods}), sign*portCount(o))
	case *networkingv1.NetworkPolicy:
		for _, set := range Of(o).sets {
			m.addSelector(set, sign)
		}
	default:
		group := podsOf(o)
		m.pods += sign * group.count
		for key, value := range group.labels {
			m.addToCounter(label{key, value}, sign*group.count, 0)
		}
	}
}

func (m *Matches) addSelector(set selectedSet, uses int64) {
	s := m.selectors[set.podSet]
	if s == nil {
		s = m.newSelector(set.peer)
		m.selectors[set.podSet] = s
	}
	s.uses += uses
	if s.uses != 0 {
		return
	}
	delete(m.selectors, set.podSet)
	for _, c := range slices.Concat(s.terms...) {
		m.addToCounter(c.label, 0, -1)
	}
}

func (m *Matches) newSelector(peer networkingv1.NetworkPolicyPeer) *selector {
	s := &selector{}
	if peer.NamespaceSelector != nil {
		s.namespaces, _ = metav1.LabelSelectorAsSelector(peer.NamespaceSelector) // nil if invalid, which only raises the count
	}
	if peer.PodSelector == nil {
		return s
	}
	addTerm := func(key string, values ...string) {
		var term []*counter
		for _, value := range values {
			term = append(term, m.addToCounter(label{key, value}, 0, 1))
		}
		s.terms = append(s.terms, term)
	}
	for key, value := range peer.PodSelector.MatchLabels {
		addTerm(key, value)
	}
	for _, e := range peer.PodSelector.MatchExpressions {
		if e.Operator == metav1.LabelSelectorOpIn { // the other operators count as matching every pod
			addTerm(e.Key, e.Values...)
		}
	}
	return s
}

func (m *Matches) addToCounter(l label, pods, selectors int64) *counter {
	c := m.counters[l]
	if c == nil {
		c = &counter{label: l}
		m.counters[l] = c
	}
	c.pods += pods
	c.selectors += selectors
	if c.pods == 0 && c.selectors == 0 {
		delete(m.counters, l)
	}
	return c
}
