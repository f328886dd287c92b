package scheduler

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/api/fit"
)

// enough is among how many nodes that a pod fits on the best is chosen, as in
// Kubernetes (https://kubernetes.io/docs/concepts/scheduling-eviction/scheduler-perf-tuning/):
// in a large cluster it takes too long to look at all for each pod.
const enough = 100

// seeker is a pod that looks for a place, with all that it asks of one. It holds until
// the next one is made.
type seeker struct {
	pod      *corev1.Pod
	demand   fit.Demand
	basics   basics
	nominal  nominal
	modest   bool // it asks for no other resources
	affinity nodeaffinity.RequiredNodeAffinity
	company  company
	must     spreads
	claims   *claims
	targets  []*corev1.ISCSIVolumeSource
	luggage  luggage
}

// waits says what its claims wait for, before any machine will do.
func (p *seeker) waits() string {
	if p.claims == nil {
		return ""
	}
	return p.claims.waits
}

func (s *state) seeker(pod *corev1.Pod) *seeker {
	if len(s.counts) > mostCounts || len(s.counting[mark{}]) > mostUnmarked || len(s.topologies) > mostUnmarked+len(s.wishes) {
		s.forget()
	}
	like := s.likeness(pod)
	p := &seeker{
		pod: pod, demand: like.demand, affinity: nodeaffinity.GetRequiredNodeAffinity(pod), company: s.companyOf(pod),
		must: s.spreadsOf(pod, corev1.DoNotSchedule), claims: s.claimsOf(pod),
		nominal: like.nominal, targets: targetsOf(pod), luggage: s.luggageOf(pod),
	}
	p.basics, p.modest = basicsOf(p.demand)
	return p
}

// place finds the best node for a pod, or says why there is none.
func (s *state) place(p *seeker) (node, why string) {
	if why := p.waits(); why != "" {
		return "", why
	}
	reasons := map[string]int{}
	total, fits := 0, make([]*machine, 0, enough)
	for i := range s.sorted {
		if len(fits) == enough { // the next pod begins behind these
			s.first = (s.first + i) % len(s.sorted)
			break
		}
		m := s.sorted[(s.first+i)%len(s.sorted)]
		if m.node == nil {
			continue
		}
		total++
		if against := s.against(m, p); len(against) == 0 {
			fits = append(fits, m)
		} else if len(fits) == 0 {
			for _, o := range against {
				reasons[o.String()]++
			}
		}
	}
	if len(fits) > 0 {
		return s.best(p, fits).name, ""
	}
	var parts []string
	for r, n := range reasons {
		parts = append(parts, fmt.Sprintf("%d %s", n, r))
	}
	slices.Sort(parts)
	if total == 0 {
		return "", "no nodes available to schedule pods"
	}
	return "", fmt.Sprintf("0/%d nodes are available: %s.", total, strings.Join(parts, ", "))
}

// obstacle is why a pod cannot go to a machine.
type obstacle struct {
	kind  obstacleKind
	taint *corev1.Taint
	lack  fit.Lack
	label string // of the domains that it is about
}

type obstacleKind uint8

const (
	cordoned obstacleKind = iota
	tainted
	elsewhere  // it is to go to others by its node selector or affinity
	unlabeled  // it is in no domain that the pod is to be spread over
	lonely     // no pod is near that it has to be with
	distant    // from a volume of the pod
	outOfZone  // the same, by the volume's labels
	unbindable // a claim can have no volume there
	cramped    // there is no room for a new one

	// Those that follow may go when pods do.

	occupied  // another pod has a port of the machine that it asks for
	short     // of a resource
	skewed    // its like would be spread too unevenly
	shunning  // a pod is near that it has to keep away from
	banned    // or that has to keep away from it
	contested // another pod there has a disk that only one may write to
	claimed   // another pod has a claim that is for one alone
	attached  // as many volumes are as may be
)

// String is the obstacle in Kubernetes' words.
func (o obstacle) String() string {
	switch o.kind {
	case cordoned:
		return "node(s) were unschedulable"
	case tainted:
		return fmt.Sprintf("node(s) had untolerated taint {%s: %s}", o.taint.Key, o.taint.Value)
	case elsewhere:
		return fit.Affinity
	case occupied:
		return fit.Ports
	case distant:
		return "node(s) didn't match PersistentVolume's node affinity"
	case outOfZone:
		return "node(s) had no available volume zone"
	case contested:
		return "node(s) had no available disk"
	case unbindable:
		return "node(s) didn't find available persistent volumes to bind"
	case cramped:
		return "node(s) did not have enough free storage"
	case claimed:
		return "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
	case attached:
		return "node(s) exceed max volume count"
	case unlabeled:
		return "node(s) didn't match pod topology spread constraints (missing required label)"
	case skewed:
		return "node(s) didn't match pod topology spread constraints"
	case lonely:
		return "node(s) didn't match pod affinity rules"
	case shunning:
		return "node(s) didn't match pod anti-affinity rules"
	case banned:
		return "node(s) didn't satisfy existing pods anti-affinity rules"
	}
	if o.lack.Name == corev1.ResourcePods {
		return "Too many pods"
	}
	return "Insufficient " + string(o.lack.Name)
}

// against lists why a pod cannot go to this machine.
func (m *machine) against(p *seeker) (all []obstacle) {
	if !m.open {
		if all = m.closedTo(p.pod); all != nil {
			return all
		}
	}
	if ok, err := p.affinity.Match(m.node); err != nil || !ok {
		return []obstacle{{kind: elsewhere}}
	}
	if all = p.claims.against(m); all != nil {
		return all
	}
	if all = p.claims.crowded(m); m.contests(p.targets) {
		all = []obstacle{{kind: contested}}
	}
	if m.used.Occupied(p.demand) {
		all = append(all, obstacle{kind: occupied})
	}
	if !p.modest || !m.free.cover(p.basics) {
		for _, lack := range m.used.Lacks(p.demand, m.node.Status.Allocatable) {
			all = append(all, obstacle{kind: short, lack: lack})
		}
	}
	if all == nil {
		all = p.must.against(m)
	}
	if all == nil {
		all = p.company.against(m)
	}
	return all
}

// closedTo is the cordon or taint that keeps a pod away.
func (m *machine) closedTo(pod *corev1.Pod) []obstacle {
	if m.node.Spec.Unschedulable && !schedulingv1.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, &corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}, false) {
		return []obstacle{{kind: cordoned}}
	}
	if taint, found := schedulingv1.FindMatchingUntoleratedTaint(klog.Background(), m.node.Spec.Taints, pod.Spec.Tolerations, func(t *corev1.Taint) bool {
		if t.Key == corev1.TaintNodeMemoryPressure && pod.Status.QOSClass != corev1.PodQOSBestEffort {
			return false // what it asks for is kept for it
		}
		return keepsAway(t)
	}, false); found {
		against := taint // of its own, so that the other one needs no memory
		return []obstacle{{kind: tainted, taint: &against}}
	}
	return nil
}

func keepsAway(t *corev1.Taint) bool {
	return t.Effect == corev1.TaintEffectNoSchedule || t.Effect == corev1.TaintEffectNoExecute
}
