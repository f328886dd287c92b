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

// spread is one of a pod's topology spread constraints
// (https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/).
// The API has merged its matchLabelKeys into its selector.
type spread struct {
	*count
	skew, minDomains int
	own              int  // 1 if the pod is one of those that are counted
	optional         bool // a machine that lacks its label is judged by the others
}

type spreads []spread

// spreadsOf are those of a pod that say the same of what to do when they cannot be met.
func (s *state) spreadsOf(pod *corev1.Pod, unmet corev1.UnsatisfiableConstraintAction) (all spreads) {
	var needs []string // a node without one of these labels counts for none of them
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.WhenUnsatisfiable == unmet {
			needs = append(needs, c.TopologyKey)
		}
	}
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.WhenUnsatisfiable != unmet {
			continue
		}
		key := keyOf(pod.Namespace, c, needs, pod.Spec.NodeSelector, pod.Spec.Affinity, pod.Spec.Tolerations)
		one := spread{count: s.count(key, func() count { return s.countOf(pod, c, needs) }), skew: int(c.MaxSkew), minDomains: int(ptr.Deref(c.MinDomains, 1))}
		if one.pods(badgeOf(pod)) {
			one.own = 1
		}
		all = append(all, one)
	}
	return all
}

// keyOf stands for parts of a pod.
func keyOf(parts ...any) string {
	key, err := json.Marshal(parts)
	if err != nil {
		panic(fmt.Errorf("encode parts of a pod: %w", err))
	}
	return string(key)
}

func (s *state) countOf(pod *corev1.Pod, c corev1.TopologySpreadConstraint, needs []string) count {
	like, affinity := selector(c.LabelSelector), nodeaffinity.GetRequiredNodeAffinity(pod)
	const honor = corev1.NodeInclusionPolicyHonor
	return count{
		topology: s.topology(c.TopologyKey), mark: s.rarest(pod.Namespace, like), even: c.WhenUnsatisfiable == corev1.DoNotSchedule,
		pods: func(p badge) bool {
			return p.namespace == pod.Namespace && !p.leaving && !like.Empty() && like.Matches(p.labels)
		},
		nodes: func(n *corev1.Node) bool {
			if slices.ContainsFunc(needs, func(label string) bool { return !labels.Set(n.Labels).Has(label) }) {
				return false
			}
			if ok, _ := affinity.Match(n); !ok && ptr.Deref(c.NodeAffinityPolicy, honor) == honor {
				return false
			}
			if ptr.Deref(c.NodeTaintsPolicy, "") != honor {
				return true
			}
			_, tainted := schedulingv1.FindMatchingUntoleratedTaint(klog.Background(), n.Spec.Taints, pod.Spec.Tolerations, keepsAway, false)
			return !tainted
		},
	}
}

// against is what of them keeps the pod from a node.
func (all spreads) against(m *machine) []obstacle {
	for _, s := range all {
		n, ok := s.at(m)
		if !ok {
			return []obstacle{{kind: unlabeled, label: s.label}}
		}
		if s.domains >= s.minDomains { // else there are some to come, which have none
			n -= s.least
		}
		if n+s.own > s.skew {
			return []obstacle{{kind: skewed, label: s.label}}
		}
	}
	return nil
}

// crowds fills in for each machine how many of the pod's like are near; -1: it lacks a label.
// A constraint weighs the more, the more domains there are to choose from.
func (all spreads) crowds(among []*machine, crowds []int, sums []float64) {
	clear(crowds)
	for i, m := range among {
		if slices.ContainsFunc(all, func(s spread) bool { return !s.optional && s.of[m.number] == nowhere }) {
			crowds[i] = -1
		}
	}
	for _, s := range all {
		domains := s.distinct(among, func(i int) bool { return crowds[i] == 0 })
		weight := math.Log(float64(domains + 2))
		for i, m := range among {
			if n, ok := s.at(m); ok {
				sums[i] += float64(n)*weight + float64(s.skew-1)
			}
		}
	}
	for i := range crowds {
		if crowds[i] == 0 {
			crowds[i] = int(math.Round(sums[i]))
		}
	}
}
