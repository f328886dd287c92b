package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/api/nodecheck"
)

// maxFeasibleNodes ends the search for feasible nodes, because checking every node of a large cluster for
// each pod is too slow. Compare kube-scheduler's percentageOfNodesToScore
// (https://kubernetes.io/docs/concepts/scheduling-eviction/scheduler-perf-tuning/).
const maxFeasibleNodes = 100

// cycleState is the pod being scheduled, with the precomputed inputs of filtering and scoring. It is valid
// until the next newCycleState, which may drop the cached counts.
type cycleState struct {
	pod          *corev1.Pod
	demand       fit.Demand      // resource requests and host ports
	core         coreResources   // the CPU, memory and pod count in demand
	nonZero      nonZeroRequests // requests with defaults, for scoring
	coreOnly     bool            // the pod requests only core resources
	nodeAffinity nodeaffinity.RequiredNodeAffinity
	podAffinity  podAffinityState
	hardSpread   spreadConstraints // the DoNotSchedule constraints
	volumes      *podVolumes       // nil without PVCs
	devices      *podDevices       // nil without ResourceClaims
	iscsiVolumes []*corev1.ISCSIVolumeSource
	locality     imageLocality
	nodes        []*nodeInfo // all of the cluster
}

// blocker returns why the pod is unschedulable on every node, or "".
func (s *state) blocker(cycle *cycleState) string {
	if message := cmp.Or(cycle.blockedByPVC(), cycle.devices.blocker()); message != "" {
		return message
	}
	return s.blockedByRestore(cycle)
}

// blockedByPVC returns why a PVC makes the pod unschedulable on every node, or "".
func (cycle *cycleState) blockedByPVC() string {
	if cycle.volumes == nil {
		return ""
	}
	return cycle.volumes.blocked
}

func (s *state) newCycleState(pod *corev1.Pod) *cycleState {
	// Cached pod counts must be updated as pods come and go. Those under the zero indexKey are candidates for every
	// pod, so they have a lower limit.
	tooManyCounts := len(s.counts) > maxCounts || len(s.countIndex[indexKey{}]) > maxUnindexed
	tooManyTopologies := len(s.topologies) > maxUnindexed+len(s.terms)
	if tooManyCounts || tooManyTopologies {
		s.dropCaches()
	}
	summary := s.summarize(pod)
	cycle := &cycleState{
		pod: pod, demand: summary.demand, nodeAffinity: nodeaffinity.GetRequiredNodeAffinity(pod), podAffinity: s.podAffinityStateOf(pod),
		hardSpread: s.constraintsOf(pod, corev1.DoNotSchedule), volumes: s.podVolumesOf(pod), devices: s.podDevicesOf(pod),
		nonZero: summary.nonZero, iscsiVolumes: iscsiVolumesOf(pod), locality: s.imageLocalityOf(pod), nodes: s.sortedNodes,
	}
	cycle.core, cycle.coreOnly = coreRequestsOf(cycle.demand)
	return cycle
}

// findNode filters and scores the nodes. It returns the best node, or else the FailedScheduling message.
func (s *state) findNode(cycle *cycleState) (node, message string) {
	if message := s.blocker(cycle); message != "" {
		return "", message
	}
	reasons := map[string]int{}
	total := 0
	fits := make([]*nodeInfo, 0, maxFeasibleNodes)
	for i := range s.sortedNodes {
		if len(fits) == maxFeasibleNodes { // the next pod's search starts here
			s.nextStartIndex = (s.nextStartIndex + i) % len(s.sortedNodes)
			break
		}
		ni := s.sortedNodes[(s.nextStartIndex+i)%len(s.sortedNodes)]
		if ni.node == nil {
			continue
		}
		total++
		if failures := s.filterWithNominated(ni, cycle); len(failures) == 0 {
			fits = append(fits, ni)
		} else if len(fits) == 0 {
			for _, failure := range failures {
				reasons[failure.String()]++
			}
		}
	}
	if message := cycle.devices.blocker(); message != "" { // found by the allocator; it counts even if other nodes fit
		return "", message
	}
	if len(fits) > 0 {
		return s.selectNode(cycle, fits).name, ""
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

// filterFailure is one reason why a pod does not fit a node.
type filterFailure struct {
	kind        failureKind
	taint       *corev1.Taint            // for untoleratedTaint
	volume      *corev1.PersistentVolume // for volumeNodeConflict
	driver      string                   // for driverMissing
	lack        fit.Lack                 // for insufficientResource
	topologyKey string                   // for pod affinity and topology spread failures
}

type failureKind uint8

const (
	nodeCordoned failureKind = iota
	untoleratedTaint
	nodeAffinityMismatch // includes the node selector
	missingTopologyLabel // required by a spread constraint
	podAffinityMismatch
	volumeNodeConflict  // with a PersistentVolume's node affinity
	volumeZoneConflict  // with a PersistentVolume's zone labels
	volumeBindConflict  // a PVC can be neither bound nor provisioned on the node
	insufficientStorage // for provisioning a volume
	claimNodeConflict   // with the node selector of a ResourceClaim's allocation
	noDevices           // for the pod's ResourceClaims
	devicesInUse        // a cause of noDevices; see podDevices.refine
	devicesTainted      // the same

	// Preemption can resolve the following kinds. preemptionMightHelp relies on this order.

	hostPortConflict
	insufficientResource
	maxSkewExceeded
	podAntiAffinityConflict      // the incoming pod's anti-affinity matches an existing pod
	existingAntiAffinityConflict // an existing pod's anti-affinity matches the incoming pod
	diskConflict                 // another pod on the node uses the same iSCSI target
	readWriteOncePodConflict
	driverMissing
	volumeLimitExceeded
)

// String returns kube-scheduler's message for the failure.
func (failure filterFailure) String() string {
	switch failure.kind {
	case nodeCordoned:
		return "node(s) were unschedulable"
	case untoleratedTaint:
		return fmt.Sprintf("node(s) had untolerated taint {%s: %s}", failure.taint.Key, failure.taint.Value)
	case nodeAffinityMismatch:
		return fit.Affinity
	case hostPortConflict:
		return fit.Ports
	case volumeNodeConflict:
		return "node(s) didn't match PersistentVolume's node affinity"
	case volumeZoneConflict:
		return "node(s) had no available volume zone"
	case diskConflict:
		return "node(s) had no available disk"
	case volumeBindConflict:
		return "node(s) didn't find available persistent volumes to bind"
	case insufficientStorage:
		return "node(s) did not have enough free storage"
	case claimNodeConflict:
		return "resourceclaim not available on the node"
	case noDevices:
		return "cannot allocate all claims"
	case readWriteOncePodConflict:
		return "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
	case driverMissing:
		return failure.driver + " CSI driver is not installed on the node"
	case volumeLimitExceeded:
		return "node(s) exceed max volume count"
	case missingTopologyLabel:
		return "node(s) didn't match pod topology spread constraints (missing required label)"
	case maxSkewExceeded:
		return "node(s) didn't match pod topology spread constraints"
	case podAffinityMismatch:
		return "node(s) didn't match pod affinity rules"
	case podAntiAffinityConflict:
		return "node(s) didn't match pod anti-affinity rules"
	case existingAntiAffinityConflict:
		return "node(s) didn't satisfy existing pods anti-affinity rules"
	}
	if failure.lack.Name == corev1.ResourcePods {
		return "Too many pods"
	}
	return "Insufficient " + string(failure.lack.Name)
}

// filter returns why the pod does not fit the node, or nil if it fits. It ignores nominated pods.
func (ni *nodeInfo) filter(cycle *cycleState) (all []filterFailure) {
	if !ni.unrestricted {
		all = ni.filterTaints(cycle)
		if all != nil {
			return all
		}
	}
	if ok, err := cycle.nodeAffinity.Match(ni.node); err != nil || !ok {
		return []filterFailure{{kind: nodeAffinityMismatch}}
	}
	all = cycle.volumes.filterBinding(ni)
	if all != nil {
		return all
	}
	all = cycle.volumes.filterUsage(ni)
	if ni.hasDiskConflict(cycle.iscsiVolumes) {
		all = []filterFailure{{kind: diskConflict}}
	}
	if ni.used.Occupied(cycle.demand) {
		all = append(all, filterFailure{kind: hostPortConflict})
	}
	// The slower check of each resource is skipped in the common case: the pod requests only CPU and memory, and the
	// node has enough of both and a free pod slot.
	if !cycle.coreOnly || !ni.free.cover(cycle.core) {
		for _, lack := range ni.used.Lacks(cycle.demand, ni.node.Status.Allocatable) {
			all = append(all, filterFailure{kind: insufficientResource, lack: lack})
		}
	}
	if all == nil {
		all = cycle.hardSpread.filter(ni)
	}
	if all == nil {
		all = cycle.podAffinity.filter(ni)
	}
	if all == nil {
		all = cycle.devices.filter(ni.node, cycle.pod)
	}
	return all
}

// comparisonOperators tells Kubernetes' helpers whether tolerations may use the operators Lt and Gt.
const comparisonOperators = false

// filterTaints checks that the pod tolerates the node's cordon and taints.
func (ni *nodeInfo) filterTaints(cycle *cycleState) []filterFailure {
	pod := cycle.pod
	if ni.node.Spec.Unschedulable {
		cordon := &corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}
		if !schedulingv1.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, cordon, comparisonOperators) {
			return []filterFailure{{kind: nodeCordoned}}
		}
	}
	needsToleration := func(t *corev1.Taint) bool {
		if t.Key == corev1.TaintNodeMemoryPressure && pod.Status.QOSClass != corev1.PodQOSBestEffort {
			return false // the pod's requests are reserved for it
		}
		if nodecheck.PodNetwork.IsTaint(*t) {
			return !cycle.sparedByNetworkTaint()
		}
		return blocksScheduling(t)
	}
	taint, found := schedulingv1.FindMatchingUntoleratedTaint(klog.Background(), ni.node.Spec.Taints, pod.Spec.Tolerations, needsToleration, comparisonOperators)
	if found {
		copied := taint // keeps taint from escaping to the heap on the common path
		return []filterFailure{{kind: untoleratedTaint, taint: &copied}}
	}
	return nil
}

func blocksScheduling(t *corev1.Taint) bool {
	return t.Effect == corev1.TaintEffectNoSchedule || t.Effect == corev1.TaintEffectNoExecute
}
