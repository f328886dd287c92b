package composelabels

import corev1 "k8s.io/api/core/v1"

// OriginAnnotation has the path of the first Compose file, on the objects that a project's services share.
const OriginAnnotation = "compose.troupe.sh/origin"

// PinnedNode returns the node that a service requires because it uses that node's files or address, or "".
func PinnedNode(pod *corev1.PodSpec) string {
	if pod.Affinity == nil || pod.Affinity.NodeAffinity == nil {
		return ""
	}
	required := pod.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	if required == nil || len(required.NodeSelectorTerms) != 1 || len(required.NodeSelectorTerms[0].MatchFields) == 0 {
		return ""
	}
	if name := required.NodeSelectorTerms[0].MatchFields[0]; name.Operator == corev1.NodeSelectorOpIn && len(name.Values) == 1 {
		return name.Values[0]
	}
	return ""
}
