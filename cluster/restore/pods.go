package restore

import (
	"slices"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/restore/displaced"
)

// mergePods takes the pods from the snapshot, except where the present nodes could not run them safely.
func mergePods(r *restoration, restored, present objects) {
	for key, o := range restored {
		if p := o.(*corev1.Pod); r.mustReschedule(p) {
			restored[key] = unbind(p)
		}
	}
	// An at-most-once pod keeps its object until it has stopped, because other pods wait for that.
	kept, waitingNamespaces := map[api.Key]bool{}, map[string]bool{}
	for _, key := range present.sortedKeys() {
		if p := present[key].(*corev1.Pod); mayRunAtMostOnce(p) {
			saved, _ := restored[key].(*corev1.Pod)
			p = r.keepPod(saved, p)
			restored[key], kept[key] = p, true
			if displaced.MayBeRunning(p) {
				waitingNamespaces[key.Namespace] = true
			}
		}
	}
	// A bound pod would start immediately, so these pods must pass the scheduler again.
	for key, o := range restored {
		p := o.(*corev1.Pod)
		wouldStart := !kept[key] && mayRunAtMostOnce(p) && p.DeletionTimestamp == nil
		switch {
		case !wouldStart || !waitingNamespaces[key.Namespace]:
		case controllerUID(p) != "":
			delete(restored, key) // its controller re-creates it
		default: // its user may have chosen the node
			pending := unbind(p)
			pending.Spec.NodeSelector = labels.Merge(p.Spec.NodeSelector, labels.Set{corev1.LabelHostname: p.Spec.NodeName})
			restored[key] = pending
		}
	}
}

// keepPod returns the restored object of a present at-most-once pod. saved is the snapshot's pod of that name, or nil.
func (r *restoration) keepPod(saved, present *corev1.Pod) *corev1.Pod {
	if saved == nil || saved.DeletionTimestamp != nil || api.Ended(saved.Status.Phase) {
		return displaced.Terminate(present, time.Now())
	}
	keepsRunning := present.DeletionTimestamp == nil && controllerUID(saved) == controllerUID(present)
	samePod := saved.UID == present.UID && saved.Spec.NodeName == present.Spec.NodeName
	if keepsRunning && samePod && api.AtMostOnce(saved) {
		return saved
	}
	if controllerUID(saved) == "" {
		r.warn("pod %s/%s was not restored, because an at-most-once pod of that name is on node %s: re-create it if you need the snapshot's version", saved.Namespace, saved.Name, present.Spec.NodeName)
	}
	if keepsRunning && len(present.Spec.ResourceClaims) == 0 { // the restored claims are not reserved for it
		return present
	}
	return displaced.Terminate(present, time.Now())
}

// mayRunAtMostOnce reports whether p is an at-most-once pod that is bound and not terminal.
func mayRunAtMostOnce(p *corev1.Pod) bool {
	return api.AtMostOnce(p) && p.Spec.NodeName != "" && !api.Ended(p.Status.Phase)
}

// controllerUID returns "" for a pod without a controller.
func controllerUID(p *corev1.Pod) types.UID {
	if controller := metav1.GetControllerOf(p); controller != nil {
		return controller.UID
	}
	return ""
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
