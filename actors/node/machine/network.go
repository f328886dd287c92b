package machine

import (
	"errors"
	"fmt"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
)

// desiredNetwork returns the network that the runtime should have. It returns false while the Node has no pod
// CIDR, or still has the old one after a single node's agent was started with another pod range.
func (s *state) desiredNetwork(n *corev1.Node) (container.Network, bool) {
	if n == nil {
		return container.Network{}, false
	}
	cidr, err := netip.ParsePrefix(n.Spec.PodCIDR)
	if _, moved := s.movedPodCIDR(n); err != nil || moved {
		return container.Network{}, false
	}
	net := container.Network{PodCIDR: cidr, ClusterCIDR: s.config.ClusterCIDR, ServiceCIDR: s.config.ServiceCIDR, DNS: s.config.DNS, MTU: s.mtu}
	if cidr6 := s.podCIDR6(n); cidr6.IsValid() && !s.ipv6Refused {
		net.PodCIDR6 = cidr6
		net.ClusterCIDR6 = s.config.Network.Pods6
		net.ServiceCIDR6 = s.config.Network.Services6
	}
	return net, true
}

// podCIDR6 returns the node's IPv6 pod CIDR. It is invalid until the leader has assigned one, and this
// agent runs with the IPv6 ranges.
func (s *state) podCIDR6(n *corev1.Node) netip.Prefix {
	if !clusternet.IPv6.PodCIDR(n).IsValid() {
		return netip.Prefix{}
	}
	mapping := clusternet.Mapping{Pods4: s.config.ClusterCIDR, Pods6: s.config.Network.Pods6}
	return mapping.Prefix(clusternet.IPv4.PodCIDR(n)) // the IPv6 subnet is derived from the IPv4 subnet
}

// configure returns the network with which to configure the runtime now, and records that the call is in flight.
// It returns false if no call is due. The node's periodic check clears s.configureFailed to allow a retry. With
// CNI plugins it also sets s.recheck, because their configuration may have changed.
func (s *state) configure(n *corev1.Node) (container.Network, bool) {
	net, ok := s.desiredNetwork(n)
	upToDate := s.configured && net == s.network && !s.recheck
	if !ok || s.configuring || s.configureFailed || upToDate {
		return net, false
	}
	if essentials(s.network) != essentials(net) {
		s.configured = false
	}
	s.network = net
	s.configuring = true
	s.recheck = false
	return net, true
}

// essentials returns the part of n without which no pod starts. The rest changes while the node stays Ready.
func essentials(n container.Network) container.Network {
	return container.Network{PodCIDR: n.PodCIDR, ClusterCIDR: n.ClusterCIDR, ServiceCIDR: n.ServiceCIDR, DNS: n.DNS}
}

// recordConfigureResult records the result of configuring the runtime. After a failure with IPv6 the runtime is
// configured without it, so that the node does not lose its IPv4 pods. If that works, IPv6 was the cause,
// and the result is a warning, once for each error.
func (s *state) recordConfigureResult(err error) (_ host.Warning, warn bool) {
	s.configuring = false
	withIPv6 := s.network.PodCIDR6.IsValid()
	if err != nil && withIPv6 && !errors.Is(err, container.ErrNotReady) {
		s.ipv6Err, s.ipv6Refused = err, true
		return host.Warning{}, false
	}
	s.configured = err == nil
	s.networkErr = err
	s.configureFailed = err != nil
	if withIPv6 {
		s.ipv6Err, s.ipv6Warned = nil, ""
	}
	if err != nil || s.ipv6Err == nil || s.ipv6Err.Error() == s.ipv6Warned {
		return host.Warning{}, false
	}
	s.ipv6Warned = s.ipv6Err.Error()
	return host.Warning{Reason: "IPv6Unavailable", Message: fmt.Sprintf(`pods on this node get no IPv6 addresses: %v; run "troupe doctor" on the node`, s.ipv6Err)}, true
}

// awaitsPlugin reports whether the runtime lacks only a CNI configuration.
func (s *state) awaitsPlugin() bool {
	return errors.Is(s.networkErr, container.ErrNotReady)
}
