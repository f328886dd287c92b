package pods

import (
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
)

// resendOnAddressChange makes the workers report their pods' status again if node has new InternalIPs. The
// status has them as hostIPs, and as podIPs of a hostNetwork pod. While the host has no
// address, pods keep the last one.
func (w *workers) resendOnAddressChange(ctx actor.Context, node *corev1.Node) {
	if ips := internalIPs(node); len(ips) == 0 || w.node == nil || slices.Equal(ips, internalIPs(w.node)) {
		return
	}
	for _, uid := range slices.Sorted(maps.Keys(w.entries)) {
		e := w.entries[uid]
		ending := e.gone || e.cleanedUp || e.pod.DeletionTimestamp != nil
		if e.phase == initialized && !ending {
			w.children.Send(ctx, uid, e.desired())
		}
	}
}

func internalIPs(node *corev1.Node) (ips []string) {
	for _, a := range node.Status.Addresses {
		if a.Type == corev1.NodeInternalIP {
			ips = append(ips, a.Address)
		}
	}
	return ips
}
