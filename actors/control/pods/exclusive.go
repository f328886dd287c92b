package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// A pod on an unreachable node may still be running. This file decides whether a replacement could then
// conflict with it. At-most-once pods cannot conflict: their node kills them when its lease from the leader
// expires. persistent.Ours identifies Troupe's built-in, node-local volumes.

// exclusiveUse describes what the pod holds that no second pod may use while it runs. Such a pod
// is not removed from an unreachable node until the node is marked out of service. The result is empty if
// there is nothing, or if the node's lease fences the pod.
func (s *state) exclusiveUse(pod *corev1.Pod) string {
	if api.AtMostOnce(pod) {
		return ""
	}
	if volume := s.unguardedVolume(pod); volume != "" {
		return volume
	}
	if claim := s.findClaim(pod, s.attachesToOneNode); claim != "" {
		return "its PVC " + claim
	}
	if owner := metav1.GetControllerOf(pod); owner != nil && owner.Kind == "StatefulSet" && !s.volumeFailedOver(pod) {
		return "its name"
	}
	return ""
}

// isGuardedByAttachment reports whether the pod has single-node volumes, and all of them are attached by CSI drivers.
// Such a pod can safely become Terminating on an unreachable node: while it exists, its volumes stay attached there,
// so no replacement can mount them. Storage systems such as Longhorn wait for that state before they fail over.
func (s *state) isGuardedByAttachment(pod *corev1.Pod) bool {
	return !api.AtMostOnce(pod) && s.unguardedVolume(pod) == "" && s.findClaim(pod, s.attachesToOneNode) != ""
}

// unguardedVolume describes a single-node volume of the pod that no CSI attachment guards, or returns "".
func (s *state) unguardedVolume(pod *corev1.Pod) string {
	if claims := s.localClaims(pod); len(claims) > 0 {
		return "its PVC " + claims[0].Name
	}
	for _, v := range pod.Spec.Volumes {
		if v.ISCSI != nil && !v.ISCSI.ReadOnly {
			return "its volume " + v.Name
		}
	}
	isUnguarded := func(v *corev1.PersistentVolume) bool {
		return !persistent.Ours(v) && isSingleNode(v) && !s.attachesToOneNode(v)
	}
	if claim := s.findClaim(pod, isUnguarded); claim != "" {
		return "its PVC " + claim
	}
	return ""
}

// findClaim returns the name of the first PVC that outlives the pod and whose volume matches, or "".
func (s *state) findClaim(pod *corev1.Pod, matches func(*corev1.PersistentVolume) bool) string {
	for _, claim := range api.LastingClaimsOf(pod) {
		if v := s.volumeOf(claim); v != nil && matches(v) {
			return claim.Name
		}
	}
	return ""
}

func isSingleNode(v *corev1.PersistentVolume) bool {
	return !slices.Contains(v.Spec.AccessModes, corev1.ReadWriteMany) && !slices.Contains(v.Spec.AccessModes, corev1.ReadOnlyMany)
}

// attachesToOneNode reports whether v is a single-node CSI volume that requires attachment. As in Kubernetes, a
// driver requires that unless its CSIDriver specifies otherwise.
func (s *state) attachesToOneNode(v *corev1.PersistentVolume) bool {
	if v.Spec.CSI == nil || !isSingleNode(v) {
		return false
	}
	driver := journal.MustGet[*storagev1.CSIDriver](s.hub, "", v.Spec.CSI.Driver)
	return driver == nil || ptr.Deref(driver.Spec.AttachRequired, true)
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
