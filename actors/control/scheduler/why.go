package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// Explain implements [reconcile.Explainer] for `troupe why`. It explains why a pod has no node from the
// current state, not from the last scheduling attempt.
func (s *state) Explain(about api.Key, now time.Time) *messages.Reason {
	pod, ok := reconcile.Lookup(s.hub)(about).(*corev1.Pod) // about can be of any kind
	if !ok || pod.Spec.NodeName != "" {
		return nil
	}
	since := pod.CreationTimestamp.Time
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			since = c.LastTransitionTime.Time
		}
	}
	r := why.Since(s.explainPending(pod, now), since, time.Time{})
	for _, claim := range api.ClaimsOf(pod) {
		if _, ok := s.hub.Get(claim); ok {
			r.Causes = append(r.Causes, why.Object(claim))
		} else if !isEphemeral(pod, claim) {
			r = why.As(catalog.MissingObject, why.Relate(r, claim))
		}
	}
	return r
}

// isEphemeral reports whether a controller creates the PVC for the pod.
func isEphemeral(pod *corev1.Pod, claim api.Key) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil && api.ClaimOf(pod, &v) == claim.Name })
}

func (s *state) explainPending(pod *corev1.Pod, now time.Time) *messages.Reason {
	if at, assumed := s.assigned[api.KeyOf(pod)]; assumed && len(api.ClaimsOf(pod)) > 0 {
		return why.Waiting(catalog.VolumeBinding, "is Pending: it will be scheduled to node %s once its PVCs are bound", at.node)
	}
	for _, claim := range api.ClaimsOf(pod) {
		if s.provisioning[claim].After(now) {
			return why.Waiting(catalog.VolumeBinding, "is Pending: provisioning of its PVC %s failed on the selected node, and will be retried", claim.Name)
		}
	}
	s.expirePauses(now)
	cycle := s.newCycleState(pod)
	if r := cycle.devices.explainClaims(); r != nil {
		return r
	}
	if s.isPaused(pod) {
		return why.Waiting(catalog.Scheduling, "is Pending: its search for devices waits, because a ResourceClaim in its namespace has needed a slow one")
	}
	defer s.pauses.chargeExplanation(cycle, now)
	if blocker := s.blocker(cycle); blocker != "" {
		return why.Stuck(catalog.Unschedulable, "is Pending: %s", blocker)
	}
	fits, failures := s.groupFailures(cycle)
	switch {
	case cycle.devices.blocker() != "": // found by the allocator
		return cycle.devices.explainClaims()
	case !fits && pod.Status.NominatedNodeName != "":
		return why.Waiting(catalog.Preempting, "is Pending: lower-priority pods are being preempted on node %s", pod.Status.NominatedNodeName)
	case fits:
		return why.Waiting(catalog.Scheduling, "is Pending: it is about to be scheduled")
	case len(failures) == 0:
		return why.Stuck(catalog.NoNodes, "is Pending: the cluster has no nodes")
	}
	r := why.Stuck(catalog.Unschedulable, "is Pending: %s", failures)
	s.explainFormerNode(pod, r)
	return s.withObstacle(cycle, r)
}

// failureGroup summarizes the nodes that reject a pod for the same reason.
type failureGroup struct {
	plural      string   // the text after "2 nodes"
	singular    string   // the text after "1 node"
	lack        fit.Lack // the insufficient resource; zero for other failures
	maxFree     int64    // of the insufficient resource, on any of the nodes
	maxFreeNode string
	maxCapacity int64
	nodes       int
}

type failureGroups []*failureGroup

// groupFailures filters every node. It returns whether the pod fits one, and the failures, the most common first.
func (s *state) groupFailures(cycle *cycleState) (fits bool, all failureGroups) {
	byText := map[string]*failureGroup{}
	for _, ni := range s.sortedNodes {
		if ni.node == nil {
			continue
		}
		failures := s.filterWithNominated(ni, cycle)
		fits = fits || len(failures) == 0
		for _, failure := range failures {
			described := cycle.devices.refine(failure, ni.node).group()
			group := byText[described.plural]
			if group == nil {
				group = &described
				byText[described.plural] = group
				all = append(all, group)
			}
			group.add(ni.name, failure.lack)
		}
	}
	slices.SortStableFunc(all, func(a, b *failureGroup) int { return cmp.Compare(b.nodes, a.nodes) })
	return fits, all
}

func (h *failureGroup) add(node string, l fit.Lack) {
	h.nodes++
	if free := max(l.Capacity-l.Used, 0); h.maxFreeNode == "" || free > h.maxFree {
		h.maxFree, h.maxFreeNode = free, node
	}
	h.maxCapacity = max(h.maxCapacity, l.Capacity)
}

func having(what string) failureGroup {
	return failureGroup{plural: "have " + what, singular: "has " + what}
}

func (failure filterFailure) group() failureGroup {
	switch failure.kind {
	case nodeCordoned:
		return failureGroup{plural: "are cordoned", singular: "is cordoned"}
	case untoleratedTaint:
		taint := failure.taint.Key
		if failure.taint.Value != "" {
			taint += "=" + failure.taint.Value
		}
		switch failure.taint.Key {
		case corev1.TaintNodeNotReady:
			return failureGroup{plural: "are not ready", singular: "is not ready"}
		case corev1.TaintNodeUnreachable:
			return failureGroup{plural: "are unreachable", singular: "is unreachable"}
		case cloudapi.TaintExternalCloudProvider:
			return failureGroup{plural: "are waiting for a cloud controller manager", singular: "is waiting for a cloud controller manager"}
		}
		return failureGroup{plural: "have the taint " + taint, singular: "has the taint " + taint}
	case nodeAffinityMismatch:
		return failureGroup{plural: "do not match its node selector or affinity", singular: "does not match its node selector or affinity"}
	case hostPortConflict:
		return failureGroup{plural: "have its host port in use", singular: "has its host port in use"}
	case volumeNodeConflict, volumeZoneConflict:
		if claim := failure.localClaim(); claim != "" {
			status, _ := persistent.StatusOf(failure.volume) // addBound has checked it
			text := fmt.Sprintf("cannot access its volume (PVC %s is on node %s)", claim, status.Node)
			return failureGroup{plural: text, singular: text}
		}
		if failure.volume != nil {
			affinity := "match the node affinity of its PersistentVolume " + failure.volume.Name
			return failureGroup{plural: "do not " + affinity, singular: "does not " + affinity}
		}
		return failureGroup{plural: "cannot access its volume", singular: "cannot access its volume"}
	case volumeBindConflict:
		return having("no available volume for its PVC")
	case insufficientStorage:
		return having("too little free space for its volume")
	case claimNodeConflict:
		const text = "cannot access the devices that its ResourceClaim holds"
		return failureGroup{plural: text, singular: text}
	case noDevices:
		return having("too few devices that match its ResourceClaims")
	case devicesInUse:
		return having("the devices for its ResourceClaims in use")
	case devicesTainted:
		return having("a taint on the devices for its ResourceClaims")
	case readWriteOncePodConflict:
		return having("to wait for another pod that uses its ReadWriteOncePod PVC")
	case diskConflict:
		return having("another pod that uses its iSCSI disk")
	case driverMissing:
		return having("not registered its CSI driver " + failure.driver)
	case volumeLimitExceeded:
		return having("reached the volume attachment limit of its CSI driver")
	case missingTopologyLabel:
		return having("no label " + failure.topologyKey + ", which its topology spread constraint requires")
	case maxSkewExceeded:
		return having("too many matching pods for its topology spread constraint on " + failure.topologyKey)
	case podAffinityMismatch:
		return having("no pod matching its pod affinity in the same " + failure.topologyKey)
	case podAntiAffinityConflict:
		return having("a pod matching its pod anti-affinity in the same " + failure.topologyKey)
	case existingAntiAffinityConflict:
		return having("a pod in the same topology domain whose anti-affinity excludes it")
	}
	name := string(failure.lack.Name)
	switch failure.lack.Name {
	case corev1.ResourcePods:
		return failureGroup{plural: "are at their pod limit", singular: "is at its pod limit"}
	case corev1.ResourceCPU:
		name = "CPU"
	case corev1.ResourceEphemeralStorage:
		name = "disk"
	}
	return failureGroup{plural: "lack " + name, singular: "lacks " + name, lack: failure.lack}
}

// String returns text such as "2 nodes lack memory (needs 4Gi, most free 1.2Gi on n2), 1 is cordoned".
func (all failureGroups) String() string {
	parts := make([]string, len(all))
	for i, h := range all {
		text, nodes := h.plural, fmt.Sprint(h.nodes)
		if h.nodes == 1 {
			text = h.singular
		}
		if i == 0 {
			nodes = why.Count(h.nodes, "node")
		}
		parts[i] = nodes + " " + text
		amount := func(n int64) string { return why.Amount(h.lack.Name, n) }
		switch {
		case h.lack.Name == "":
		case h.lack.Requested > h.maxCapacity:
			parts[i] += fmt.Sprintf(" (needs %s, and the largest node has %s in total)", amount(h.lack.Requested), amount(h.maxCapacity))
		default:
			parts[i] += fmt.Sprintf(" (needs %s, most free %s on %s)", amount(h.lack.Requested), amount(h.maxFree), h.maxFreeNode)
		}
	}
	return strings.Join(parts, ", ")
}
