package scheduler

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
	"k8s.io/utils/ptr"
)

// spreadConstraint is one of a pod's topology spread constraints
// (https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/).
// The API server has already merged matchLabelKeys into the selector.
type spreadConstraint struct {
	*podCount
	maxSkew, minDomains int
	selfMatch           int  // 1 if the pod matches the constraint's selector
	optional            bool // a node without the topology label is still scored by the other constraints
}

type spreadConstraints []spreadConstraint

// constraintsOf returns the pod's constraints whose whenUnsatisfiable is action.
func (s *state) constraintsOf(pod *corev1.Pod, action corev1.UnsatisfiableConstraintAction) (all spreadConstraints) {
	var topologyKeys []string // a node that lacks any of these labels is excluded from all counts
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.WhenUnsatisfiable == action {
			topologyKeys = append(topologyKeys, c.TopologyKey)
		}
	}
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.WhenUnsatisfiable != action {
			continue
		}
		key := cacheKey(pod.Namespace, c, topologyKeys, pod.Spec.NodeSelector, pod.Spec.Affinity, pod.Spec.Tolerations)
		count := s.cachedCount(key, func() podCount { return s.newSpreadCount(pod, c, topologyKeys) })
		constraint := spreadConstraint{podCount: count, maxSkew: int(c.MaxSkew), minDomains: int(ptr.Deref(c.MinDomains, 1))}
		if constraint.matchesPod(podMetaOf(pod)) {
			constraint.selfMatch = 1
		}
		all = append(all, constraint)
	}
	return all
}

// cacheKey encodes the pod fields that define a count as a key for cachedCount.
func cacheKey(parts ...any) string {
	key, err := json.Marshal(parts)
	if err != nil {
		panic(fmt.Errorf("encode parts of a pod: %w", err))
	}
	return string(key)
}

func (s *state) newSpreadCount(pod *corev1.Pod, c corev1.TopologySpreadConstraint, topologyKeys []string) podCount {
	selector := compileSelector(c.LabelSelector)
	affinity := nodeaffinity.GetRequiredNodeAffinity(pod)
	const honor = corev1.NodeInclusionPolicyHonor
	return podCount{
		topology: s.topology(c.TopologyKey), indexKey: s.mostSelectiveKey(pod.Namespace, selector), tracksMin: c.WhenUnsatisfiable == corev1.DoNotSchedule,
		matchesPod: func(p podMeta) bool {
			return p.namespace == pod.Namespace && !p.terminating && !selector.Empty() && selector.Matches(p.labels)
		},
		includesNode: func(n *corev1.Node) bool {
			if slices.ContainsFunc(topologyKeys, func(label string) bool { return !labels.Set(n.Labels).Has(label) }) {
				return false
			}
			if ok, _ := affinity.Match(n); !ok && ptr.Deref(c.NodeAffinityPolicy, honor) == honor {
				return false
			}
			if ptr.Deref(c.NodeTaintsPolicy, "") != honor {
				return true
			}
			_, tainted := schedulingv1.FindMatchingUntoleratedTaint(klog.Background(), n.Spec.Taints, pod.Spec.Tolerations, blocksScheduling, comparisonOperators)
			return !tainted
		},
	}
}

// filter checks that the node has each topology label, and that the pod would not exceed maxSkew there.
func (all spreadConstraints) filter(ni *nodeInfo) []filterFailure {
	for _, s := range all {
		n, ok := s.inDomain(ni)
		if !ok {
			return []filterFailure{{kind: missingTopologyLabel, topologyKey: s.label}}
		}
		if s.domains >= s.minDomains { // with fewer domains, the global minimum counts as 0
			n -= s.minCount
		}
		if n+s.selfMatch > s.maxSkew {
			return []filterFailure{{kind: maxSkewExceeded, topologyKey: s.label}}
		}
	}
	return nil
}

// rawScores sets scores to the weighted number of matching pods in each node's domains, or to -1 if the node
// lacks a label. A constraint with more domains weighs more. sums must be zeroed.
func (all spreadConstraints) rawScores(nodes []*nodeInfo, scores []int, sums []float64) {
	clear(scores)
	for i, ni := range nodes {
		if slices.ContainsFunc(all, func(s spreadConstraint) bool { return !s.optional && s.domainOf[ni.index] == noDomain }) {
			scores[i] = -1
		}
	}
	for _, s := range all {
		domains := s.countDomains(nodes, func(i int) bool { return scores[i] == 0 })
		weight := math.Log(float64(domains + 2)) // kube-scheduler's formula; adding 2 keeps the weight positive
		for i, ni := range nodes {
			if n, ok := s.inDomain(ni); ok {
				sums[i] += float64(n)*weight + float64(s.maxSkew-1) // a larger maxSkew makes differences in n matter less
			}
		}
	}
	for i := range scores {
		if scores[i] == 0 {
			scores[i] = int(math.Round(sums[i]))
		}
	}
}
