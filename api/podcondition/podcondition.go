// Package podcondition combines the pod conditions of a node with those of other writers.
package podcondition

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	kubelettypes "k8s.io/kubernetes/pkg/kubelet/types"

	"github.com/troupe-sh/troupe/api/containerfiles"
)

// Merge takes a node's own conditions from its report, and the others from the stored pod. The node
// may not have seen their latest change, such as a readiness gate or the DisruptionTarget of an eviction.
func Merge(stored, reported []corev1.PodCondition) []corev1.PodCondition {
	disruptedByNode := func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Reason == corev1.PodReasonTerminationByKubelet
	}
	var merged []corev1.PodCondition
	for _, c := range stored {
		replaced := c.Type == corev1.DisruptionTarget && slices.ContainsFunc(reported, disruptedByNode)
		if !kubelettypes.PodConditionByKubelet(c.Type) && !replaced {
			merged = append(merged, c)
		}
	}
	for _, c := range reported {
		newlyDiscarded := isDiscarded(c) && !slices.ContainsFunc(stored, isDiscarded)
		if kubelettypes.PodConditionByKubelet(c.Type) || disruptedByNode(c) || newlyDiscarded {
			merged = append(merged, c)
		}
	}
	return merged
}

// isDiscarded matches the condition that a node adds with an eviction, and that no later report takes back.
func isDiscarded(c corev1.PodCondition) bool { return c.Type == containerfiles.Discarded }
