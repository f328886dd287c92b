package machine

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
)

// movedPodCIDR returns the subnet that a single node needs because its agent was started with
// another pod range. It returns false if the node's subnet is in the range. The range of a
// multi-node cluster never changes.
func (s *state) movedPodCIDR(n *corev1.Node) (netip.Prefix, bool) {
	all := s.config.ClusterCIDR
	own, err := netip.ParsePrefix(n.Spec.PodCIDR)
	inRange := all.Contains(own.Addr()) && all.Bits() <= own.Bits()
	if s.config.Joined || err != nil || !all.IsValid() || inRange {
		return netip.Prefix{}, false
	}
	return netip.PrefixFrom(all.Masked().Addr(), max(own.Bits(), all.Bits())), true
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
