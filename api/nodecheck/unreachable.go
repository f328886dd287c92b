package nodecheck

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// Unreachable holds the nodes with the [PodNetwork] taint, by name. Other nodes avoid their pods.
type Unreachable map[string]*corev1.Node

// Observe records the current state of another node, which is nil after its deletion. It reports whether the node
// has entered or left u.
func (u Unreachable) Observe(name string, n *corev1.Node) (changed bool) {
	_, wasTainted := u[name]
	tainted := n != nil && PodNetwork.HasTainted(n)
	if tainted {
		u[name] = n
	} else {
		delete(u, name)
	}
	return tainted != wasTainted
}

// Contains reports whether addr is in the pod network of one of the nodes. The address of a hostNetwork pod is not,
// even if the WireGuard mesh takes it from the pod CIDR.
func (u Unreachable) Contains(addr netip.Addr) bool {
	for _, n := range u {
		if clusternet.FamilyOf(addr).PodCIDR(n).Contains(addr) {
			return !slices.Contains(n.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: addr.String()})
		}
	}
	return false
}
