package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/labels"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A pod that fits no node preempts pods of lower priority. The victims are deleted gracefully, and the pod's
// nomination reserves their capacity meanwhile
// (https://kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption/).

// nomination reserves capacity for a pending pod on its status.nominatedNodeName.
type nomination struct {
	node     string
	priority int32
	*podInfo
}

// updateNomination records or clears a pod's nomination. pod is nil after a deletion.
func (s *state) updateNomination(key api.Key, pod *corev1.Pod) {
	if !awaitsNode(pod) || pod.Status.NominatedNodeName == "" {
		s.clearNomination(key)
		return
	}
	if old, ok := s.nominated[key]; ok {
		s.releaseTerms(old.podInfo)
	}
	s.nominated[key] = nomination{pod.Status.NominatedNodeName, schedulingv1.PodPriority(pod), s.newPodInfo(pod)}
}

// clearNomination releases the capacity that was reserved for a pod.
func (s *state) clearNomination(key api.Key) {
	if old, ok := s.nominated[key]; ok {
		s.releaseTerms(old.podInfo)
		delete(s.nominated, key)
		s.requeueAll()
	}
}

// filterWithNominated returns why a pod does not fit a node. The pod must fit both with the node's nominated
// pods of equal or higher priority and without them, because they may never be bound.
func (s *state) filterWithNominated(ni *nodeInfo, cycle *cycleState) (all []filterFailure) {
	if len(s.nominated) == 0 {
		return ni.filter(cycle)
	}
	var added []api.Key
	for key, n := range s.nominated {
		reservesHere := n.node == ni.node.Name && ni.pods[key] == nil
		if reservesHere && key != api.KeyOf(cycle.pod) && n.priority >= schedulingv1.PodPriority(cycle.pod) {
			s.addPod(ni, key, n.podInfo)
			added = append(added, key)
		}
	}
	all = ni.filter(cycle)
	for _, key := range added {
		s.removePod(ni, key)
	}
	if len(added) > 0 && all == nil {
		return ni.filter(cycle)
	}
	return all
}

// preemptionCandidate is a node and the pods to preempt there, the most important first.
type preemptionCandidate struct {
	node          string
	victims       []*corev1.Pod
	pdbViolations int // the number of victims whose deletion violates a PodDisruptionBudget
}

// compare sorts the less disruptive candidate first, by kube-scheduler's rules.
func (c preemptionCandidate) compare(other preemptionCandidate) int {
	highest := func(c preemptionCandidate) int32 { return schedulingv1.PodPriority(c.victims[0]) }
	sum := func(c preemptionCandidate) (n int64) {
		for _, v := range c.victims {
			n += int64(schedulingv1.PodPriority(v)) + 1<<31 // no victim counts as negative
		}
		return n
	}
	return cmp.Or(
		cmp.Compare(c.pdbViolations, other.pdbViolations),
		cmp.Compare(highest(c), highest(other)),
		cmp.Compare(sum(c), sum(other)),
		cmp.Compare(len(c.victims), len(other.victims)),
		startTime(other.victims[0]).Compare(startTime(c.victims[0])), // prefer the most important victim that started later
		cmp.Compare(c.node, other.node),
	)
}

// compareImportance sorts by descending priority, then by earliest start.
func compareImportance(a, b *corev1.Pod) int {
	return cmp.Or(cmp.Compare(schedulingv1.PodPriority(b), schedulingv1.PodPriority(a)), startTime(a).Compare(startTime(b)), cmp.Compare(a.UID, b.UID))
}

func startTime(pod *corev1.Pod) time.Time {
	if pod.Status.StartTime != nil {
		return pod.Status.StartTime.Time
	}
	return pod.CreationTimestamp.Time
}

// preempt returns the node to nominate for an unschedulable pod, and the writes that delete the victims.
// node is "" if preemption is not allowed or would not help.
func (s *state) preempt(cycle *cycleState, now time.Time) (node string, changes []command.Change) {
	pod := cycle.pod
	if !s.mayPreempt(cycle) {
		return "", nil
	}
	if at := s.nodes[pod.Status.NominatedNodeName]; at != nil && at.preemptionMightHelp(cycle) && s.hasTerminatingVictim(at.node.Name, pod) {
		return at.node.Name, nil // wait for the earlier victims to terminate
	}
	best := s.bestCandidate(cycle)
	if best == nil {
		return "", nil
	}
	for _, victim := range best.victims {
		if victim.DeletionTimestamp != nil {
			continue
		}
		updated := victim.DeepCopy()
		setCondition(updated, corev1.PodCondition{
			Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonPreemptionByScheduler,
			Message: schedulerName + ": preempting to accommodate a higher priority pod",
		}, now)
		changes = append(changes, command.BeginDelete(updated, now),
			command.Event(victim, reconcile.Lookup(s.hub), schedulerName, s.instance, corev1.EventTypeNormal, "Preempted", fmt.Sprintf("Preempted by pod %s on node %s", pod.UID, best.node), now))
	}
	return best.node, changes
}

func (s *state) mayPreempt(cycle *cycleState) bool {
	policy := cycle.pod.Spec.PreemptionPolicy
	return (policy == nil || *policy != corev1.PreemptNever) && s.blocker(cycle) == "" && s.hasLowerPriorityPods(cycle.pod)
}

// bestCandidate returns the least disruptive way to make the pod fit, or nil.
func (s *state) bestCandidate(cycle *cycleState) (best *preemptionCandidate) {
	found := 0
	pdbs := s.listPDBs()
	for _, ni := range s.sortedNodes {
		if found >= maxFeasibleNodes && best.pdbViolations == 0 { // otherwise keep looking for a node without violations
			break
		}
		if candidate := s.selectVictims(ni.name, cycle, pdbs); candidate != nil {
			found++
			if best == nil || candidate.compare(*best) < 0 {
				best = candidate
			}
		}
	}
	return best
}

// hasLowerPriorityPods reports whether any assigned pod has a lower priority than pod. Usually none has,
// which saves a scan of all nodes for each pending pod in a full cluster.
func (s *state) hasLowerPriorityPods(pod *corev1.Pod) bool {
	for priority := range s.priorityCounts {
		if priority < schedulingv1.PodPriority(pod) {
			return true
		}
	}
	return false
}

func (s *state) lowerPriorityPods(node string, preemptor *corev1.Pod) (lower []*corev1.Pod) {
	for _, r := range s.hub.Snapshot().Index(api.OnNode(node), "pods") {
		if p := journal.MustDecode[*corev1.Pod](r); s.assigned[r.Key].node == node && schedulingv1.PodPriority(p) < schedulingv1.PodPriority(preemptor) {
			lower = append(lower, p)
		}
	}
	return lower
}

// hasTerminatingVictim reports whether a preempted pod of lower priority is still terminating on node.
func (s *state) hasTerminatingVictim(node string, pod *corev1.Pod) bool {
	return slices.ContainsFunc(s.lowerPriorityPods(node, pod), func(p *corev1.Pod) bool {
		return p.DeletionTimestamp != nil && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.DisruptionTarget && c.Reason == corev1.PodReasonPreemptionByScheduler
		})
	})
}

// preemptionMightHelp reports whether removing pods could resolve all of the node's filter failures.
func (ni *nodeInfo) preemptionMightHelp(cycle *cycleState) bool {
	// The kinds that preemption cannot resolve are declared before hostPortConflict.
	unresolvable := func(failure filterFailure) bool { return failure.kind < hostPortConflict }
	return ni.node != nil && !slices.ContainsFunc(ni.filter(cycle), unresolvable)
}

// selectVictims returns the pods to preempt on node, or nil if preemption does not help there. It removes
// pods from the state to simulate the result, and restores them before it returns.
func (s *state) selectVictims(node string, cycle *cycleState, pdbs pdbsByNamespace) *preemptionCandidate {
	ni := s.nodes[node]
	if !ni.preemptionMightHelp(cycle) {
		return nil
	}
	lower := s.lowerPriorityPods(node, cycle.pod)
	if len(lower) == 0 {
		return nil
	}
	fits := func() bool { return len(s.filterWithNominated(ni, cycle)) == 0 }
	slices.SortFunc(lower, compareImportance)
	violating := pdbs.violations(lower)
	removed := map[*corev1.Pod]*podInfo{}
	for _, p := range lower {
		removed[p] = s.removePod(ni, api.KeyOf(p))
	}
	candidate := &preemptionCandidate{node: node}
	helps := fits()
	// Reprieve as many pods as still fit: first those that a PodDisruptionBudget protects, then by importance.
	protected := slices.DeleteFunc(slices.Clone(lower), func(p *corev1.Pod) bool { return !violating[p] })
	unprotected := slices.DeleteFunc(lower, func(p *corev1.Pod) bool { return violating[p] })
	for _, p := range append(protected, unprotected...) {
		s.addPod(ni, api.KeyOf(p), removed[p])
		if helps && !fits() {
			s.removePod(ni, api.KeyOf(p))
			candidate.victims = append(candidate.victims, p)
			if violating[p] {
				candidate.pdbViolations++
			}
		}
	}
	for _, p := range candidate.victims {
		s.addPod(ni, api.KeyOf(p), removed[p])
	}
	if !helps || len(candidate.victims) == 0 {
		return nil
	}
	slices.SortFunc(candidate.victims, compareImportance)
	return candidate
}

// pdbsByNamespace holds the PodDisruptionBudgets that have a non-empty selector.
type pdbsByNamespace map[string][]pdb

type pdb struct {
	selector labels.Selector
	*policyv1.PodDisruptionBudgetStatus
}

func (s *state) listPDBs() pdbsByNamespace {
	all := pdbsByNamespace{}
	for _, b := range journal.MustList[*policyv1.PodDisruptionBudget](s.hub, "") {
		if selector := compileSelector(b.Spec.Selector); !selector.Empty() {
			all[b.Namespace] = append(all[b.Namespace], pdb{selector, &b.Status})
		}
	}
	return all
}

// violations returns the pods that would exceed a PodDisruptionBudget if pods were deleted in the given order.
func (all pdbsByNamespace) violations(pods []*corev1.Pod) map[*corev1.Pod]bool {
	violating := map[*corev1.Pod]bool{}
	spent := map[*policyv1.PodDisruptionBudgetStatus]int32{}
	for _, p := range pods {
		for _, b := range all[p.Namespace] {
			if _, counted := b.DisruptedPods[p.Name]; counted || !b.selector.Matches(labels.Set(p.Labels)) {
				continue
			}
			spent[b.PodDisruptionBudgetStatus]++
			if spent[b.PodDisruptionBudgetStatus] > b.DisruptionsAllowed {
				violating[p] = true
			}
		}
	}
	return violating
}
