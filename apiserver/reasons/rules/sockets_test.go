package rules

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// A pod with NET_ADMIN can redirect packets, so its listening sockets do not prove that a port is closed (false). The
// container runtime ignores case and the prefix CAP_, and "all" includes NET_ADMIN.
func TestNetAdminHidesSocketsInAnySpelling(t *testing.T) {
	for name, want := range map[corev1.Capability]bool{"NET_ADMIN": false, "CAP_NET_ADMIN": false, "cap_net_admin": false, "all": false, "CAP_CHOWN": true} {
		security := &corev1.SecurityContext{Capabilities: &corev1.Capabilities{Add: []corev1.Capability{name}}}
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{SecurityContext: security}}}}
		if got := socketsAreConclusive(p, corev1.ProtocolTCP); got != want {
			t.Errorf("%s: got %t, want %t", name, got, want)
		}
	}
}
