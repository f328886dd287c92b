// Package nodecondition interprets a Node's Ready condition.
package nodecondition

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// These begin the parts of a Ready condition's message that concern the container runtime. The agent lists faults of
// the host before them.
const (
	RuntimeDown            = "container runtime is down: "
	RuntimeNetworkNotReady = "container runtime network not ready: "
)

// Ready returns the node's Ready condition, or the zero value if n is nil or has none.
func Ready(n *corev1.Node) corev1.NodeCondition {
	if n != nil {
		for _, c := range n.Status.Conditions {
			if c.Type == corev1.NodeReady {
				return c
			}
		}
	}
	return corev1.NodeCondition{}
}

// IsReady reports whether the node's Ready condition is True.
func IsReady(n *corev1.Node) bool { return Ready(n).Status == corev1.ConditionTrue }

// IsUnreachable reports whether the node's Ready condition is Unknown.
func IsUnreachable(n *corev1.Node) bool { return Ready(n).Status == corev1.ConditionUnknown }

// InService reports whether the node is ready and is not being deleted.
func InService(n *corev1.Node) bool { return n.DeletionTimestamp == nil && IsReady(n) }

// IsReachable reports whether the node has a Ready condition that is not Unknown. A node that has never reported
// its status is neither reachable nor unreachable.
func IsReachable(n *corev1.Node) bool {
	c := Ready(n)
	return c.Type == corev1.NodeReady && c.Status != corev1.ConditionUnknown
}

// AwaitsRuntime reports whether the node's host is healthy, but its container runtime is down or not configured.
// The agent configures the runtime again after each outage.
func AwaitsRuntime(n *corev1.Node) bool {
	c := Ready(n)
	namesRuntime := strings.HasPrefix(c.Message, RuntimeDown) || strings.HasPrefix(c.Message, RuntimeNetworkNotReady)
	return c.Status == corev1.ConditionFalse && namesRuntime
}
