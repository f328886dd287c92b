package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A pod on an unreachable node may still be running. This file decides whether a replacement could then
// conflict with it. At-most-once pods cannot conflict: their node kills them when its lease from the leader
// expires. persistent.Ours identifies Troupe's built-in, node-local volumes.

// exclusiveUse describes what the pod holds that no second pod may use while it runs. Such a pod
// stays on an unreachable node until the node is marked out of service. The result is empty if
// there is nothing, or if the node's lease fences the pod.
func (s *state) exclusiveUse(pod *corev1.Pod) string {
	if api.AtMostOnce(pod) {
		return ""
	}
	if claims := s.localClaims(pod); len(claims) > 0 {
		return "its PVC " + claims[0].Name
	}
	for _, v := range pod.Spec.Volumes {
		if v.ISCSI != nil && !v.ISCSI.ReadOnly {
			return "its volume " + v.Name
		}
	}
	for _, key := range api.LastingClaimsOf(pod) {
		switch v := s.volumeOf(key); {
		case v == nil || persistent.Ours(v):
		case !slices.Contains(v.Spec.AccessModes, corev1.ReadWriteMany) && !slices.Contains(v.Spec.AccessModes, corev1.ReadOnlyMany):
			return "its PVC " + key.Name
		}
	}
	if owner := metav1.GetControllerOf(pod); owner != nil && owner.Kind == "StatefulSet" && !s.volumeFailedOver(pod) {
		return "its name"
	}
	return ""
}

// localClaims returns the pod's PVCs whose data is on the pod's node. A replacement for a pod with
// such a PVC could run on no other node.
func (s *state) localClaims(pod *corev1.Pod) []api.Key {
	return slices.DeleteFunc(api.LastingClaimsOf(pod), func(claim api.Key) bool {
		v := s.volumeOf(claim)
		return v == nil || !isLocal(v, pod.Spec.NodeName)
	})
}

// volumeFailedOver reports whether one of the pod's local volumes has failed over to another node.
func (s *state) volumeFailedOver(pod *corev1.Pod) bool {
	return slices.ContainsFunc(api.LastingClaimsOf(pod), func(claim api.Key) bool {
		v := s.volumeOf(claim)
		return v != nil && persistent.Ours(v) && !isLocal(v, pod.Spec.NodeName)
	})
}

// isLocal reports whether v, which a pod on node uses, keeps its data on that node.
func isLocal(v *corev1.PersistentVolume, node string) bool {
	if !persistent.Ours(v) {
		return v.Spec.NodeAffinity != nil && (v.Spec.Local != nil || v.Spec.HostPath != nil)
	}
	status, err := persistent.StatusOf(v)
	return err != nil || status.Node == node && status.Disk != "" // when in doubt, the pod stays
}

func (s *state) volumeOf(claim api.Key) *corev1.PersistentVolume {
	if c := journal.MustLookup[*corev1.PersistentVolumeClaim](s.hub, claim); c != nil {
		return journal.MustGet[*corev1.PersistentVolume](s.hub, "", c.Spec.VolumeName)
	}
	return nil
}
