package restore

import (
	"maps"
	"slices"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
)

// mergePods takes the pods from the snapshot, except where the present nodes could not run them safely.
func mergePods(r *restoration, restored, present objects) {
	saved, running := atMostOncePods(restored), atMostOncePods(present)
	for key, o := range restored {
		if p := o.(*corev1.Pod); r.mustReschedule(p) {
			restored[key] = unbind(p)
		}
	}
	// A saved at-most-once pod would start while its successor is still stopping on another node. So the
	// successor stays, and its controller replaces it if the restored template differs.
	for controller, pods := range saved {
		if successors := running[controller]; successors != nil {
			for key := range pods {
				delete(restored, key)
			}
			maps.Copy(restored, successors)
		}
	}
}

// atMostOncePods returns the non-terminal at-most-once pods by the UID of their controller.
func atMostOncePods(pods objects) map[types.UID]objects {
	all := map[types.UID]objects{}
	for key, o := range pods {
		p := o.(*corev1.Pod)
		if controller := metav1.GetControllerOf(p); controller != nil && api.AtMostOnce(p) && !api.Ended(p.Status.Phase) {
			if all[controller.UID] == nil {
				all[controller.UID] = objects{}
			}
			all[controller.UID][key] = p
		}
	}
	return all
}

// mustReschedule reports whether the node of p is not in this cluster, or no longer has one of its volumes.
func (r *restoration) mustReschedule(p *corev1.Pod) bool {
	if p.Spec.NodeName == "" || p.DeletionTimestamp != nil || api.Ended(p.Status.Phase) {
		return false
	}
	return !r.hasNode(p.Spec.NodeName) || slices.ContainsFunc(api.LastingClaimsOf(p), func(claim api.Key) bool {
		node, known := r.volumeNodes[claim]
		return known && node != p.Spec.NodeName
	})
}

func (r *restoration) hasNode(name string) bool {
	_, ok := r.present.Get(api.Key{Resource: "nodes", Name: name})
	return ok
}

// unbind returns a pending copy of p. It has a new UID, so it cannot be confused with a pod that the old node may
// still run.
func unbind(p *corev1.Pod) *corev1.Pod {
	p = p.DeepCopy()
	p.UID, p.CreationTimestamp, p.Spec.NodeName = types.UID(uuid.NewString()), metav1.Now(), ""
	p.Status = corev1.PodStatus{Phase: corev1.PodPending, QOSClass: p.Status.QOSClass}
	return p
}
