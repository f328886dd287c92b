package registry

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
)

// maxGrowth is how many bytes an update may add to an object while the disk is nearly full. It is enough for
// status updates.
const maxGrowth = 4 << 10

// allowedOnFullDisk reports whether o may be written while the journal's disk is nearly full. Existing
// objects can still be updated and deleted. Only Nodes and the Events about Nodes and evictions can be
// created, because they report the problem to operators and the scheduler.
func allowedOnFullDisk(o api.Object, size int, prev staged) bool {
	switch o := o.(type) {
	case *corev1.Node:
		return true
	case *corev1.Event:
		return o.InvolvedObject.Kind == "Node" || o.Reason == api.ReasonEvicted
	case *appsv1.Deployment:
		if before, ok := prev.object.(*appsv1.Deployment); ok && recreatesReadyPods(before, o) {
			return false
		}
	}
	smallUpdate := prev.object != nil && size <= len(prev.value)+maxGrowth
	return o.GetDeletionTimestamp() != nil || smallUpdate
}

// recreatesReadyPods reports whether an update stops a Deployment's ready pods before it creates new ones, which a
// full disk would prevent. A Deployment that is already down can be repaired or rolled back.
func recreatesReadyPods(before, after *appsv1.Deployment) bool {
	if before.Status.ReadyReplicas == 0 || ptr.Deref(after.Spec.Replicas, 1) == 0 {
		return false
	}
	stopsFirst := after.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType
	return stopsFirst && !equality.Semantic.DeepEqual(before.Spec.Template, after.Spec.Template)
}
