package fit

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/api/witness"
)

// Kubelet's status reasons for a rejected pod.
const (
	reasonOutOf = "OutOf" // followed by a resource name
	reasonOS    = "PodOSNotSupported"
)

// Reasons that are named after the scheduler's plugins.
const (
	reasonAffinity = "NodeAffinity"
	reasonPorts    = "NodePorts"
	reasonTaints   = "TaintToleration"
)

// reasonWitness is the reason for a pod that was bound to a witness, a server that votes in Raft but runs no pods.
const reasonWitness = "NodeIsWitness"

// Reasons for pods that a node cannot confine as they ask.
const (
	SysctlForbidden = "SysctlForbidden"
	AppArmor        = "AppArmor"
)

// Refused reports whether a pod failed because its node rejected it.
func Refused(pod *corev1.Pod) bool {
	reason := pod.Status.Reason
	return pod.Status.Phase == corev1.PodFailed && pod.Status.StartTime == nil &&
		(strings.HasPrefix(reason, reasonOutOf) || slices.Contains([]string{reasonOS, reasonAffinity, reasonPorts, reasonTaints, SysctlForbidden, AppArmor, reasonWitness}, reason))
}

// Refusal is the reason why a node rejects a pod that is bound to it.
type Refusal struct{ Reason, Message string }

// Refuse runs kubelet's admission checks, with the same messages (pkg/kubelet/lifecycle/predicate.go). It returns
// nil if the node admits the pod.
func Refuse[K comparable](pod *corev1.Pod, node *corev1.Node, used Used[K]) *Refusal {
	if witness.Is(node) {
		return &Refusal{reasonWitness, "Node " + node.Name + " is a witness, which runs no pods"}
	}
	if podOS := pod.Spec.OS; podOS != nil && string(podOS.Name) != node.Status.NodeInfo.OperatingSystem {
		return &Refusal{reasonOS, "Failed to admit pod as the OS field doesn't match node OS"}
	}
	d := Of(pod)
	for _, l := range used.Lacks(d, node.Status.Allocatable) {
		if _, known := node.Status.Allocatable[l.Name]; !known && Extended(l.Name) {
			continue // a cluster-level resource, which nodes do not track
		}
		return &Refusal{reasonOutOf + string(l.Name), fmt.Sprintf("Node didn't have enough resource: %s, requested: %d, used: %d, capacity: %d", l.Name, l.Requested, l.Used, l.Capacity)}
	}
	if ok, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(node); err != nil || !ok {
		return predicateFailure(reasonAffinity, Affinity)
	}
	if used.Occupied(d) {
		return predicateFailure(reasonPorts, Ports)
	}
	const comparisonOperators = false // Lt and Gt in tolerations
	if _, found := schedulingv1.FindMatchingUntoleratedTaint(klog.Background(), node.Spec.Taints, pod.Spec.Tolerations, blocksAdmission, comparisonOperators); found {
		return predicateFailure(reasonTaints, Taints)
	}
	return nil
}

func predicateFailure(name, why string) *Refusal {
	return &Refusal{name, strings.Join([]string{"Predicate", name, "failed:", why}, " ")}
}

// blocksAdmission selects NoExecute taints, except not-ready and unreachable, which every pod tolerates for a
// while.
func blocksAdmission(t *corev1.Taint) bool {
	return t.Effect == corev1.TaintEffectNoExecute && t.Key != corev1.TaintNodeNotReady && t.Key != corev1.TaintNodeUnreachable
}
