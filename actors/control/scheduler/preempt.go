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
)

// A pod that fits nowhere takes the place of pods with a lower priority, as in
// Kubernetes (https://kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption/):
// they are asked to end, and until they have, their place is held for it.

// nomination is the place that a pending pod waits for.
type nomination struct {
	node     string
	priority int32
	*tenant
}

// nominate notes what a pod waits for; nil is gone.
func (s *state) nominate(key api.Key, pod *corev1.Pod) {
	if pod == nil || pod.Spec.NodeName != "" || pod.DeletionTimestamp != nil || api.Ended(pod.Status.Phase) || pod.Status.NominatedNodeName == "" {
		s.forgo(key)
		return
	}
	if was, ok := s.nominated[key]; ok {
		s.unwish(was.tenant)
	}
	s.nominated[key] = nomination{pod.Status.NominatedNodeName, schedulingv1.PodPriority(pod), s.tenant(pod)}
}

// forgo lets others have the place that was kept for a pod.
func (s *state) forgo(key api.Key) {
	if was, ok := s.nominated[key]; ok {
		s.unwish(was.tenant)
		delete(s.nominated, key)
		s.retry()
	}
}

// against lists why a pod cannot go to a machine. It must fit beside those that wait for
// a place there, unless it outranks them, and without them: they may never come.
func (s *state) against(m *machine, p *seeker) (all []obstacle) {
	if len(s.nominated) == 0 {
		return m.against(p)
	}
	var held []api.Key
	for key, n := range s.nominated {
		if n.node == m.node.Name && m.tenants[key] == nil && key != api.KeyOf(p.pod) && n.priority >= schedulingv1.PodPriority(p.pod) {
			s.enter(m, key, n.tenant)
			held = append(held, key)
		}
	}
	all = m.against(p)
	for _, key := range held {
		s.vacate(m, key)
	}
	if len(held) > 0 && all == nil {
		return m.against(p)
	}
	return all
}

// loss is what it costs to place a pod on a machine.
type loss struct {
	node    string
	victims []*corev1.Pod
	against int // victims whose budgets do not allow it
}

// compare puts the smaller loss first, by Kubernetes' rules.
func (l loss) compare(than loss) int {
	highest := func(l loss) int32 { return schedulingv1.PodPriority(l.victims[0]) }
	sum := func(l loss) (n int64) {
		for _, v := range l.victims {
			n += int64(schedulingv1.PodPriority(v)) + 1<<31
		}
		return n
	}
	return cmp.Or(cmp.Compare(l.against, than.against), cmp.Compare(highest(l), highest(than)), cmp.Compare(sum(l), sum(than)),
		cmp.Compare(len(l.victims), len(than.victims)), started(than.victims[0]).Compare(started(l.victims[0])), cmp.Compare(l.node, than.node))
}

// importance puts the higher priority first, then who has run longer.
func importance(a, b *corev1.Pod) int {
	return cmp.Or(cmp.Compare(schedulingv1.PodPriority(b), schedulingv1.PodPriority(a)), started(a).Compare(started(b)), cmp.Compare(a.UID, b.UID))
}

func started(pod *corev1.Pod) time.Time {
	if pod.Status.StartTime != nil {
		return pod.Status.StartTime.Time
	}
	return pod.CreationTimestamp.Time
}

// preempt asks pods to end for one that fits nowhere, and says on which node; "": nobody
// has to, or that would not help.
func (s *state) preempt(seeker *seeker, now time.Time) (node string, changes []command.Change) {
	pod := seeker.pod
	if !s.mayPreempt(seeker) {
		return "", nil
	}
	if at := s.machines[pod.Status.NominatedNodeName]; at != nil && at.takes(seeker) && s.leaves(at.node.Name, pod) {
		return at.node.Name, nil // its turn comes
	}
	best := s.leastLoss(seeker)
	if best == nil {
		return "", nil
	}
	for _, victim := range best.victims {
		if victim.DeletionTimestamp != nil {
			continue
		}
		told := victim.DeepCopy()
		condition(told, corev1.PodCondition{
			Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonPreemptionByScheduler,
			Message: name + ": preempting to accommodate a higher priority pod",
		}, now)
		changes = append(changes, command.BeginDelete(told, now),
			command.Event(victim, reconcile.Lookup(s.hub), name, s.instance, corev1.EventTypeNormal, "Preempted", fmt.Sprintf("Preempted by pod %s on node %s", pod.UID, best.node), now))
	}
	return best.node, changes
}

func (s *state) mayPreempt(seeker *seeker) bool {
	policy := seeker.pod.Spec.PreemptionPolicy
	return (policy == nil || *policy != corev1.PreemptNever) && seeker.waits() == "" && s.outranks(seeker.pod)
}

// leastLoss is that of the machine where it costs least to make room; nil: nowhere.
func (s *state) leastLoss(seeker *seeker) (best *loss) {
	found, budgets := 0, s.budgets()
	for _, m := range s.sorted {
		if found >= enough && best.against == 0 { // else one may still come that breaks no budget
			break
		}
		if l := s.yields(m.name, seeker, budgets); l != nil {
			found++
			if best == nil || l.compare(*best) < 0 {
				best = l
			}
		}
	}
	return best
}

// outranks tells whether any pod that has a place has a lower priority. Mostly none has, and
// then nobody looks through all machines for each pod that waits in a full cluster.
func (s *state) outranks(pod *corev1.Pod) bool {
	for priority := range s.ranks {
		if priority < schedulingv1.PodPriority(pod) {
			return true
		}
	}
	return false
}

// on lists the pods of a node that have a lower priority than this one.
func (s *state) on(node string, than *corev1.Pod) (lower []*corev1.Pod) {
	for _, r := range s.hub.Snapshot().Index(api.OnNode(node), "pods") {
		if p := reconcile.Object(r).(*corev1.Pod); s.where[r.Key].node == node && schedulingv1.PodPriority(p) < schedulingv1.PodPriority(than) {
			lower = append(lower, p)
		}
	}
	return lower
}

// leaves tells whether a pod of lower priority has been made to leave a node, and is still there.
func (s *state) leaves(node string, pod *corev1.Pod) bool {
	return slices.ContainsFunc(s.on(node, pod), func(p *corev1.Pod) bool {
		return p.DeletionTimestamp != nil && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.DisruptionTarget && c.Reason == corev1.PodReasonPreemptionByScheduler
		})
	})
}

// takes tells whether nothing but other pods keeps one away from a machine.
func (m *machine) takes(seeker *seeker) bool {
	return m.node != nil && !slices.ContainsFunc(m.against(seeker), func(o obstacle) bool { return o.kind < occupied })
}

// yields is what would have to go from a machine so that the pod fits; nil: it would
// not fit even so.
func (s *state) yields(node string, seeker *seeker, budgets budgets) *loss {
	m := s.machines[node]
	if !m.takes(seeker) {
		return nil
	}
	lower := s.on(node, seeker.pod)
	if len(lower) == 0 {
		return nil
	}
	fits := func() bool { return len(s.against(m, seeker)) == 0 }
	slices.SortFunc(lower, importance)
	against := budgets.unwilling(lower)
	out := map[*corev1.Pod]*tenant{}
	for _, p := range lower {
		out[p] = s.vacate(m, api.KeyOf(p))
	}
	l := &loss{node: node}
	helps := fits()
	// Those whose loss would be the worst stay first, if there is room for them too.
	guarded := slices.DeleteFunc(slices.Clone(lower), func(p *corev1.Pod) bool { return !against[p] })
	for _, p := range append(guarded, slices.DeleteFunc(lower, func(p *corev1.Pod) bool { return against[p] })...) {
		s.enter(m, api.KeyOf(p), out[p])
		if helps && !fits() {
			s.vacate(m, api.KeyOf(p))
			l.victims = append(l.victims, p)
			if against[p] {
				l.against++
			}
		}
	}
	for _, p := range l.victims {
		s.enter(m, api.KeyOf(p), out[p])
	}
	if !helps || len(l.victims) == 0 {
		return nil
	}
	slices.SortFunc(l.victims, importance)
	return l
}

// budgets are those of disruption, by namespace.
type budgets map[string][]budget

type budget struct {
	selector labels.Selector
	*policyv1.PodDisruptionBudgetStatus
}

func (s *state) budgets() budgets {
	all := budgets{}
	for _, r := range s.hub.List("poddisruptionbudgets.policy", "") {
		b := reconcile.Object(r).(*policyv1.PodDisruptionBudget)
		if like := selector(b.Spec.Selector); !like.Empty() {
			all[b.Namespace] = append(all[b.Namespace], budget{like, &b.Status})
		}
	}
	return all
}

// unwilling are the pods whose budgets do not allow that they end after those before them.
func (all budgets) unwilling(pods []*corev1.Pod) map[*corev1.Pod]bool {
	against, spent := map[*corev1.Pod]bool{}, map[*policyv1.PodDisruptionBudgetStatus]int32{}
	for _, p := range pods {
		for _, b := range all[p.Namespace] {
			if _, counted := b.DisruptedPods[p.Name]; counted || !b.selector.Matches(labels.Set(p.Labels)) {
				continue
			}
			if spent[b.PodDisruptionBudgetStatus]++; spent[b.PodDisruptionBudgetStatus] > b.DisruptionsAllowed {
				against[p] = true
			}
		}
	}
	return against
}
