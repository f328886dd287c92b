package dockercompat

import corev1 "k8s.io/api/core/v1"

// The annotations of Services that concern addresses. A node that ignores them still serves the Service.
const (
	// AllPortsAnnotation, if "true", makes a cluster IP forward every port and protocol unchanged.
	AllPortsAnnotation = "troupe.sh/all-ports"
	// StableAddressAnnotation of a headless Service names a Service with [AllPortsAnnotation] in its namespace. The
	// headless Service's names resolve to that cluster IP, except for its own pods.
	StableAddressAnnotation = "troupe.sh/stable-address"
	// ClientAddressAnnotation, if "true", makes a node pass external clients to its own endpoints without
	// masquerading. A node without endpoints forwards to the other nodes as usual.
	ClientAddressAnnotation = "troupe.sh/keep-client-address"
	// UnreadyFallbackAnnotation, if "true", makes a Service use its unready endpoints while it has no others.
	UnreadyFallbackAnnotation = "troupe.sh/unready-fallback"
)

// ForwardsAllPorts reports whether a Service has [AllPortsAnnotation], and is of a type to which that applies.
func ForwardsAllPorts(s *corev1.Service) bool {
	hasClusterIP := s.Spec.Type == corev1.ServiceTypeClusterIP && s.Spec.ClusterIP != corev1.ClusterIPNone
	return s.Annotations[AllPortsAnnotation] == "true" && hasClusterIP && len(s.Spec.ExternalIPs) == 0
}

// KeepsClientAddress reports whether a Service has [ClientAddressAnnotation].
func KeepsClientAddress(s *corev1.Service) bool {
	return s.Annotations[ClientAddressAnnotation] == "true"
}

// FallsBackToUnready reports whether a Service has [UnreadyFallbackAnnotation].
func FallsBackToUnready(s *corev1.Service) bool {
	return s.Annotations[UnreadyFallbackAnnotation] == "true"
}
