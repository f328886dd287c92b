package machine

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
)

// movedPodCIDR returns the subnet that a single node needs because its agent was started with
// another pod range. It returns false if the node's subnet is in the range. The range of a
// multi-node cluster never changes.
func (s *state) movedPodCIDR(n *corev1.Node) (netip.Prefix, bool) {
	clusterCIDR := s.config.ClusterCIDR
	nodeCIDR, err := netip.ParsePrefix(n.Spec.PodCIDR)
	inRange := clusterCIDR.Contains(nodeCIDR.Addr()) && clusterCIDR.Bits() <= nodeCIDR.Bits()
	if s.config.Joined || err != nil || !clusterCIDR.IsValid() || inRange {
		return netip.Prefix{}, false
	}
	// The first subnet of the new range, with the old size if that fits.
	return netip.PrefixFrom(clusterCIDR.Masked().Addr(), max(nodeCIDR.Bits(), clusterCIDR.Bits())), true
}

// renumbered returns n with the subnet of movedPodCIDR, or nil if it keeps its own.
func (s *state) renumbered(n *corev1.Node) *corev1.Node {
	cidr, moved := s.movedPodCIDR(n)
	if !moved {
		return nil
	}
	n = n.DeepCopy()
	n.Spec.PodCIDR, n.Spec.PodCIDRs = cidr.String(), []string{cidr.String()}
	return n
}
