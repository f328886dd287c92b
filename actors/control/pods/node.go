package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// readyCondition returns the node's Ready condition, or a zero one.
func readyCondition(n *corev1.Node) corev1.NodeCondition {
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			return c
		}
	}
	return corev1.NodeCondition{}
}

func isReady(n *corev1.Node) bool { return readyCondition(n).Status == corev1.ConditionTrue }

func isUnreachable(n *corev1.Node) bool { return readyCondition(n).Status == corev1.ConditionUnknown }

func hasNoExecuteTaint(n *corev1.Node, key string) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key && t.Effect == corev1.TaintEffectNoExecute })
}

// isOutOfService reports whether an administrator has confirmed that a failed node runs nothing
// (https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#non-graceful-node-shutdown).
func isOutOfService(n *corev1.Node) bool {
	return !isReady(n) && hasNoExecuteTaint(n, corev1.TaintNodeOutOfService)
}

// isFenced reports whether the pod was killed because its node's lease has expired.
func isFenced(pod *corev1.Pod, n *corev1.Node) bool {
	return api.AtMostOnce(pod) && n.Annotations[liveness.LeaseEnded] != ""
}

// marksFailure reports whether the control plane sets t on a node that has failed.
func marksFailure(t corev1.Taint) bool {
	return t.Key == corev1.TaintNodeUnreachable || t.Key == corev1.TaintNodeNotReady
}
