package pods

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// resendOnAddressChange makes the workers report their pods' status again if node has new InternalIPs. The
// status has them as hostIPs, and as podIPs of a hostNetwork pod. While the host has no
// address, pods keep the last one.
func (s *state) resendOnAddressChange(node *corev1.Node) (todo []effect) {
	if ips := internalIPs(node); len(ips) == 0 || s.node == nil || slices.Equal(ips, internalIPs(s.node)) {
		return nil
	}
	for _, uid := range slices.Sorted(maps.Keys(s.entries)) {
		e := s.entries[uid]
		ending := e.gone || e.cleanedUp || e.pod.DeletionTimestamp != nil
		if e.phase == initialized && !ending {
			todo = append(todo, send{uid, e.desired()})
		}
	}
	return todo
}

func internalIPs(node *corev1.Node) (ips []string) {
	for _, a := range node.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			ips = append(ips, a.Address)
		}
	}
	return ips
}
