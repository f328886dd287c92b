package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// alone is what a pod has that no second one may have while it runs; empty: nothing, or
// a lease sees to that. Such a pod stays on a silent machine until somebody says that it is off.
func (s *state) alone(pod *corev1.Pod) string {
	if api.AtMostOnce(pod) {
		return ""
	}
	for _, v := range pod.Spec.Volumes {
		if v.ISCSI != nil && !v.ISCSI.ReadOnly {
			return "its volume " + v.Name
		}
	}
	pinned := false // its successor can run on this machine alone
	for _, key := range api.LastingClaimsOf(pod) {
		switch v := s.volumeOf(key); {
		case v == nil:
		case persistent.Ours(v):
			pinned = true
		case !slices.Contains(v.Spec.AccessModes, corev1.ReadWriteMany) && !slices.Contains(v.Spec.AccessModes, corev1.ReadOnlyMany):
			return "its PVC " + key.Name
		}
	}
	if owner := metav1.GetControllerOf(pod); !pinned && owner != nil && owner.Kind == "StatefulSet" {
		return "its name"
	}
	return ""
}

func (s *state) volumeOf(claim api.Key) (v *corev1.PersistentVolume) {
	find := reconcile.Lookup(s.hub)
	if c, ok := find(claim).(*corev1.PersistentVolumeClaim); ok {
		v, _ = find(api.Key{Resource: api.Volumes, Name: c.Spec.VolumeName}).(*corev1.PersistentVolume)
	}
	return v
}
