package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

func hasNoExecuteTaint(n *corev1.Node, key string) bool {
	return slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key && t.Effect == corev1.TaintEffectNoExecute })
}

// isOutOfService reports whether an administrator has confirmed that a failed node runs nothing
// (https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#non-graceful-node-shutdown).
func isOutOfService(n *corev1.Node) bool {
	return !nodecondition.IsReady(n) && slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService })
}

// isFenced reports whether the pod is known to have been killed. A node runs at-most-once pods only while it
// holds a lease from the leader, which annotates the Node once that lease has expired.
func isFenced(pod *corev1.Pod, n *corev1.Node) bool {
	return api.AtMostOnce(pod) && n.Annotations[liveness.LeaseEnded] != ""
}

// isNodeFailureTaint reports whether the control plane sets t on a node that has failed.
func isNodeFailureTaint(t corev1.Taint) bool {
	return t.Key == corev1.TaintNodeUnreachable || t.Key == corev1.TaintNodeNotReady
}
