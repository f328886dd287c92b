package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/messages"
)

// Explain implements [reconcile.Explainer], about a pod that has no node: as things
// are now, not as they were when it was looked at last.
func (s *state) Explain(about api.Key, now time.Time) *messages.Reason {
	pod, ok := reconcile.Lookup(s.hub)(about).(*corev1.Pod)
	if !ok || pod.Spec.NodeName != "" {
		return nil
	}
	since := pod.CreationTimestamp.Time
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			since = c.LastTransitionTime.Time
		}
	}
	r := why.Since(s.pendingFor(pod), since, time.Time{})
	for _, claim := range api.ClaimsOf(pod) {
		if _, ok := s.hub.Get(claim); ok {
			r.Causes = append(r.Causes, why.Object(claim))
		}
	}
	return r
}

func (s *state) pendingFor(pod *corev1.Pod) *messages.Reason {
	if at, kept := s.where[api.KeyOf(pod)]; kept && len(api.ClaimsOf(pod)) > 0 {
		return why.Waiting("is Pending: it will be scheduled to node %s once its PVCs are bound", at.node)
	}
	seeker := s.seeker(pod)
	if waits := seeker.waits(); waits != "" {
		return why.Stuck("is Pending: %s", waits)
	}
	fits, obstacles := s.survey(seeker)
	switch {
	case !fits && pod.Status.NominatedNodeName != "":
		return why.Waiting("is Pending: lower-priority pods are being preempted on node %s", pod.Status.NominatedNodeName)
	case fits:
		return why.Waiting("is Pending: it is about to be scheduled")
	case len(obstacles) == 0:
		return why.Stuck("is Pending: the cluster has no nodes")
	}
	return why.Stuck("is Pending: %s", obstacles)
}

// hurdle is what keeps a pod away from some machines.
type hurdle struct {
	text  string // of those machines, after "2 nodes"
	one   string // the same of a single one
	lack  fit.Lack
	free  int64  // the most that one of them has
	where string // which
	whole int64  // the most that one of them would have if it were empty
	nodes int
}

type hurdles []*hurdle

// survey finds out what keeps a pod from every machine.
func (s *state) survey(seeker *seeker) (fits bool, all hurdles) {
	known := map[string]*hurdle{}
	for _, m := range s.sorted {
		if m.node == nil {
			continue
		}
		against := s.against(m, seeker)
		if len(against) == 0 {
			return true, nil
		}
		for _, o := range against {
			is := o.hurdle()
			h := known[is.text]
			if h == nil {
				h = &is
				known[is.text], all = h, append(all, h)
			}
			h.add(m.name, o.lack)
		}
	}
	slices.SortStableFunc(all, func(a, b *hurdle) int { return cmp.Compare(b.nodes, a.nodes) })
	return false, all
}

func (h *hurdle) add(node string, l fit.Lack) {
	h.nodes++
	if free := max(l.Capacity-l.Used, 0); h.where == "" || free > h.free {
		h.free, h.where = free, node
	}
	h.whole = max(h.whole, l.Capacity)
}

func having(what string) hurdle { return hurdle{text: "have " + what, one: "has " + what} }

func (o obstacle) hurdle() hurdle {
	switch o.kind {
	case cordoned:
		return hurdle{text: "are cordoned", one: "is cordoned"}
	case tainted:
		taint := o.taint.Key
		if o.taint.Value != "" {
			taint += "=" + o.taint.Value
		}
		switch o.taint.Key {
		case corev1.TaintNodeNotReady:
			return hurdle{text: "are not ready", one: "is not ready"}
		case corev1.TaintNodeUnreachable:
			return hurdle{text: "are unreachable", one: "is unreachable"}
		}
		return hurdle{text: "have the taint " + taint, one: "has the taint " + taint}
	case elsewhere:
		return hurdle{text: "do not match its node selector or affinity", one: "does not match its node selector or affinity"}
	case occupied:
		return hurdle{text: "have its host port in use", one: "has its host port in use"}
	case distant, outOfZone:
		return hurdle{text: "cannot access its volume", one: "cannot access its volume"}
	case unbindable:
		return having("no available volume for its PVC")
	case cramped:
		return having("too little free space for its volume")
	case claimed:
		return having("to wait for another pod that uses its ReadWriteOncePod PVC")
	case contested:
		return having("another pod that uses its iSCSI disk")
	case attached:
		return having("reached the volume attachment limit of its CSI driver")
	case unlabeled:
		return having("no label " + o.label + ", which its topology spread constraint requires")
	case skewed:
		return having("too many matching pods for its topology spread constraint on " + o.label)
	case lonely:
		return having("no pod matching its pod affinity in the same " + o.label)
	case shunning:
		return having("a pod matching its pod anti-affinity in the same " + o.label)
	case banned:
		return having("a pod in the same topology domain whose anti-affinity excludes it")
	}
	name := string(o.lack.Name)
	switch o.lack.Name {
	case corev1.ResourcePods:
		return hurdle{text: "are at their pod limit", one: "is at its pod limit"}
	case corev1.ResourceCPU:
		name = "CPU"
	case corev1.ResourceEphemeralStorage:
		name = "disk"
	}
	return hurdle{text: "lack " + name, one: "lacks " + name, lack: o.lack}
}

// String is "2 nodes lack memory (needs 4Gi, most free 1.2Gi on n2), 1 is cordoned".
func (all hurdles) String() string {
	parts := make([]string, len(all))
	for i, h := range all {
		text, nodes := h.text, fmt.Sprint(h.nodes)
		if h.nodes == 1 {
			text = h.one
		}
		if i == 0 {
			nodes = why.Count(h.nodes, "node")
		}
		parts[i] = nodes + " " + text
		amount := func(n int64) string { return why.Amount(h.lack.Name, n) }
		switch {
		case h.lack.Name == "":
		case h.lack.Requested > h.whole:
			parts[i] += fmt.Sprintf(" (needs %s, and the largest node has %s in total)", amount(h.lack.Requested), amount(h.whole))
		default:
			parts[i] += fmt.Sprintf(" (needs %s, most free %s on %s)", amount(h.lack.Requested), amount(h.free), h.where)
		}
	}
	return strings.Join(parts, ", ")
}
