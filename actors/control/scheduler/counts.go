package scheduler

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
)

// Pod affinity and topology spreading need the number of matching pods in each topology domain. This file
// caches those counts and updates them as pods are added and removed, whereas kube-scheduler recounts the
// cluster for each pod (docs/internals/adr/0003-counts-that-are-kept.md).

// Limits of the count cache. An unindexed count (zero indexKey) is checked for every added or removed pod.
const (
	maxCounts    = 4096
	maxUnindexed = 256
)

// podInfo describes an assigned or nominated pod. It does not retain the Pod object, which would take two
// fifths of the leader's heap in a large cluster.
type podInfo struct {
	podMeta
	uid          types.UID
	claims       []api.Key // the pod's PVCs
	iscsiVolumes []*corev1.ISCSIVolumeSource
	host         *nodeInfo
	demand       fit.Demand      // resource requests and host ports, for filtering
	nonZero      nonZeroRequests // requests with defaults, for scoring
	terms        []*existingTerm
}

func (s *state) newPodInfo(pod *corev1.Pod) *podInfo {
	summary := s.summarize(pod)
	return &podInfo{
		podMeta: summary.meta, uid: pod.UID, claims: api.ClaimsOf(pod), iscsiVolumes: iscsiVolumesOf(pod),
		demand: summary.demand, nonZero: summary.nonZero, terms: s.acquireTerms(pod),
	}
}

// podSummary holds derived values that are usually equal for the pods of one template.
type podSummary struct {
	pod     *corev1.Pod
	meta    podMeta
	demand  fit.Demand
	nonZero nonZeroRequests
}

// summarize reuses the previous summary's maps if they are equal. Pods of one template usually arrive
// consecutively, and separate maps would take a tenth of the leader's heap in a large cluster.
func (s *state) summarize(pod *corev1.Pod) podSummary {
	if s.lastSummary.pod == pod {
		return s.lastSummary
	}
	next := podSummary{pod, podMetaOf(pod), fit.Of(pod), nonZeroRequestsOf(pod)}
	if maps.Equal(next.meta.labels, s.lastSummary.meta.labels) {
		next.meta.labels = s.lastSummary.meta.labels
	}
	if next.demand.Equal(s.lastSummary.demand) {
		next.demand = s.lastSummary.demand
	}
	s.lastSummary = next
	return next
}

// addPod adds a pod to a node's resource usage and to the counts. removePod reverts that.
func (s *state) addPod(ni *nodeInfo, key api.Key, info *podInfo) {
	ni.pods[key] = info
	info.host = ni
	ni.used.Add(key, info.demand)
	ni.nonZero.add(info.nonZero, 1)
	ni.recompute()
	s.updateCounts(info, 1)
}

func (s *state) removePod(ni *nodeInfo, key api.Key) *podInfo {
	info := ni.pods[key]
	delete(ni.pods, key)
	ni.used.Remove(key)
	ni.nonZero.add(info.nonZero, -1)
	ni.recompute()
	s.updateCounts(info, -1)
	return info
}

// updateCounts adds a pod to podIndex and all affected counts (delta 1), or removes it (delta -1).
func (s *state) updateCounts(info *podInfo, delta int) {
	if info.host.node == nil {
		return // the Node does not exist or is a witness; setNode counts its pods if that changes
	}
	for key := range info.indexKeys() {
		if delta > 0 {
			s.podIndex.add(key, info)
		} else {
			s.podIndex.remove(key, info)
		}
	}
	// The pod's own affinity terms also apply to later pods, so each term counts its owners per domain.
	for _, term := range info.terms {
		term.owners.add(term.domainOf[info.host.index], delta)
	}
	for c := range s.countIndex.candidates(info.podMeta) {
		c.update(info, delta)
	}
}

// setNode replaces ni.node, with nil if the Node was deleted, and invalidates what depends on labels and taints.
func (s *state) setNode(ni *nodeInfo, node *corev1.Node) {
	s.dropCounts()
	for _, pod := range ni.pods {
		s.updateCounts(pod, -1)
	}
	ni.node = node
	ni.recompute()
	for _, topology := range s.topologies {
		topology.updateNode(ni)
	}
	for _, pod := range ni.pods {
		s.updateCounts(pod, 1)
	}
}

func (s *state) dropCounts() {
	clear(s.counts)
	clear(s.countIndex)
}

// domainCounts maps domain IDs to counts. It omits zero counts and noDomain.
type domainCounts map[int]int

func (b domainCounts) add(domain, delta int) {
	b[domain] += delta
	if b[domain] == 0 || domain == noDomain {
		delete(b, domain)
	}
}

// podCount is the number of matching pods in each domain of a topology.
type podCount struct {
	*topology
	indexKey     indexKey // every matching pod has this key
	matchesPod   func(podMeta) bool
	includesNode func(*corev1.Node) bool // nil includes all nodes
	tracksMin    bool                    // a DoNotSchedule spread constraint needs minCount

	perDomain domainCounts
	total     int

	// Maintained only if tracksMin is set:
	domains   int         // the number of domains with an included node
	minCount  int         // the lowest count among those domains
	histogram map[int]int // maps a count to the number of domains that have it
}

// domain returns the ID of the node's domain, and whether the node's pods are counted.
func (c *podCount) domain(ni *nodeInfo) (int, bool) {
	domain := c.domainOf[ni.index]
	return domain, domain != noDomain && (c.includesNode == nil || c.includesNode(ni.node))
}

// inDomain returns the count for the node's domain, and false if the node lacks the topology label.
func (c *podCount) inDomain(ni *nodeInfo) (int, bool) {
	domain := c.domainOf[ni.index]
	return c.perDomain[domain], domain != noDomain
}

// update adds delta, which is 1 or -1, to the pod's domain if the pod matches.
func (c *podCount) update(info *podInfo, delta int) {
	if !c.matchesPod(info.podMeta) {
		return
	}
	domain, ok := c.domain(info.host)
	if !ok {
		return
	}
	old := c.perDomain[domain]
	c.perDomain.add(domain, delta)
	c.total += delta
	if !c.tracksMin {
		return
	}
	c.histogram[old]--
	c.histogram[old+delta]++
	// Counts change by one, so if the last domain has left the minimum, its new count is the minimum.
	if old+delta < c.minCount || c.histogram[c.minCount] == 0 {
		c.minCount = old + delta
	}
}

// cachedCount returns the count for key. On a cache miss, define specifies what to count.
func (s *state) cachedCount(key string, define func() podCount) *podCount {
	if c := s.counts[key]; c != nil {
		return c
	}
	c := define()
	c.perDomain = domainCounts{}
	if c.tracksMin {
		counted := make([]bool, len(c.domainIDs))
		for _, ni := range s.sortedNodes {
			if ni.node == nil { // known only by name, so domainOf may have no entry for it
				continue
			}
			if domain, ok := c.domain(ni); ok && !counted[domain] {
				counted[domain] = true
				c.domains++
			}
		}
		c.histogram = map[int]int{0: c.domains}
	}
	for info := range s.podIndex[c.indexKey] {
		c.update(info, 1)
	}
	s.counts[key] = &c
	s.countIndex.add(c.indexKey, &c)
	return &c
}
