// Package witness defines how a Node shows that it is a witness: a server that votes in Raft,
// runs no pods and receives no traffic for them. It does no I/O.
package witness

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// Annotation, with the value "true", makes a Node a witness. It is set when the node joins,
	// and API clients cannot change it.
	Annotation = "troupe.sh/witness"
	// Taint is the key of a witness's NoExecute taint, which is for other schedulers and tools.
	// Troupe ignores tolerations of it.
	Taint = Annotation
	// RoleLabel makes kubectl show the role.
	RoleLabel = "node-role.kubernetes.io/witness"
)

var (
	taint  = corev1.Taint{Key: Taint, Effect: corev1.TaintEffectNoExecute}
	labels = []string{RoleLabel, corev1.LabelNodeExcludeBalancers}
)

// Is reports whether n is a witness. n can be nil.
func Is(n *corev1.Node) bool { return n != nil && n.Annotations[Annotation] == "true" }

// Set gives n the role or takes it away, with its labels and its taint.
func Set(n *corev1.Node, isWitness bool) {
	delete(n.Annotations, Annotation)
	if isWitness {
		metav1.SetMetaDataAnnotation(&n.ObjectMeta, Annotation, "true")
	}
	Sync(n)
}

// Sync adds the labels and the taint that a witness lacks, and removes them from a Node that has
// the taint but not the role, as after the restore of a snapshot. It reports whether n has changed.
func Sync(n *corev1.Node) (changed bool) {
	i := slices.IndexFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.MatchTaint(&taint) })
	if !Is(n) {
		if i >= 0 {
			n.Spec.Taints = slices.Delete(n.Spec.Taints, i, i+1)
			for _, label := range labels {
				delete(n.Labels, label)
			}
		}
		return i >= 0
	}
	if i < 0 {
		n.Spec.Taints = append(n.Spec.Taints, taint)
		changed = true
	}
	for _, label := range labels {
		if !metav1.HasLabel(n.ObjectMeta, label) {
			metav1.SetMetaDataLabel(&n.ObjectMeta, label, "")
			changed = true
		}
	}
	return changed
}
