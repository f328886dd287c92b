package scheduler

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/api/nodecheck"
)

// sparedByNetworkTaint reports whether the pod may go to a node that is cut off from the pod network: it does not use
// that network, or it is tied to that node.
func (cycle *cycleState) sparedByNetworkTaint() bool {
	return cycle.pod.Spec.HostNetwork || !slices.ContainsFunc(cycle.nodes, cycle.isAlternative)
}

// isAlternative reports whether the node is on the pod network, and the pod's selectors, tolerations and volumes
// allow it. Free capacity does not matter. The pod of a DaemonSet selects its node by name.
func (cycle *cycleState) isAlternative(ni *nodeInfo) bool {
	if ni.node == nil || ni.isCutOff() || slices.ContainsFunc(ni.node.Spec.Taints, cycle.isPermanentObstacle) {
		return false
	}
	if matches, _ := cycle.nodeAffinity.Match(ni.node); !matches { // the API has validated the terms
		return false
	}
	for _, failure := range slices.Concat(cycle.volumes.filterBinding(ni), cycle.podAffinity.filter(ni)) {
		switch failure.kind {
		case volumeNodeConflict, volumeZoneConflict, volumeBindConflict, podAffinityMismatch:
			return false
		}
	}
	return true
}

// isPermanentObstacle ignores the taints for a node's health or cordon, which pass.
func (cycle *cycleState) isPermanentObstacle(t corev1.Taint) bool {
	temporary := strings.HasPrefix(t.Key, "node.kubernetes.io/") || nodecheck.TestContainer.IsTaint(t)
	return !temporary && blocksScheduling(&t) &&
		!schedulingv1.TolerationsTolerateTaint(klog.Background(), cycle.pod.Spec.Tolerations, &t, comparisonOperators)
}

func (ni *nodeInfo) isCutOff() bool { return nodecheck.PodNetwork.HasTainted(ni.node) }
