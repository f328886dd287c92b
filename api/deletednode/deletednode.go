// Package deletednode carries settings over from a deleted Node to the one that its agent creates again.
package deletednode

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// KeepPlacement gives fresh, which replaces a deleted Node of the same host, the labels, taints and cordon with
// which administrators have placed pods. deleted can be nil.
func KeepPlacement(fresh, deleted *corev1.Node) {
	if deleted == nil {
		return
	}
	if fresh.Labels == nil {
		fresh.Labels = map[string]string{}
	}
	maps.Copy(fresh.Labels, deleted.Labels)
	fresh.Spec.Unschedulable = deleted.Spec.Unschedulable
	for _, t := range deleted.Spec.Taints {
		if strings.HasPrefix(t.Key, "node.kubernetes.io/") { // it describes the state of the deleted Node
			continue
		}
		others := slices.DeleteFunc(fresh.Spec.Taints, func(other corev1.Taint) bool { return other.MatchTaint(&t) })
		fresh.Spec.Taints = append(others, t)
	}
}
