package api

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/internal/deviceclaims"
)

// The journal (Troupe's datastore) has secondary indexes, like those of an informer. A term is an index key, such
// as "node=NAME".

// Indexes returns the terms under which the journal indexes o: [OnNode] for a bound pod, [Claiming] for its PVCs,
// [deviceclaims.Terms] for its ResourceClaims,
// [Orphans] for a pod or ReplicaSet without a controller, [ServiceTerms] for a Service's exclusive allocations,
// [OutsideTerms] for what other Services can also request, [ReservedTerm] for a node's reserved ports, and
// [OwnedBy] for each owner.
func Indexes(o Object) []string {
	var terms []string
	switch o := o.(type) {
	case *corev1.Pod:
		if o.Spec.NodeName != "" {
			terms = append(terms, OnNode(o.Spec.NodeName))
		}
		terms = append(terms, orphanTerms(o)...)
		terms = append(terms, storageTerms(o)...)
		terms = append(terms, deviceclaims.Terms(o)...)
	case *corev1.Node:
		terms = ReservedOf(o).terms()
	case *appsv1.ReplicaSet:
		terms = append(terms, orphanTerms(o)...)
	case *corev1.Service:
		terms = append(terms, ServiceTerms(o)...)
		terms = append(terms, OutsideTerms(o)...)
	}
	for _, r := range o.GetOwnerReferences() {
		terms = append(terms, OwnedBy(r.UID))
	}
	return terms
}

func orphanTerms(o Object) []string {
	if metav1.GetControllerOfNoCopy(o) != nil {
		return nil
	}
	return []string{Orphans(o.GetNamespace())}
}

// OnNode is the term that finds the pods bound to a node.
func OnNode(name string) string { return "node=" + name }

// Orphans is the term that finds a namespace's pods and ReplicaSets that have no controller, and so can be
// adopted.
func Orphans(namespace string) string { return "orphan=" + namespace }

// OwnedBy is the term that finds the objects whose ownerReferences name uid.
func OwnedBy(uid types.UID) string { return "owner=" + string(uid) }
