package settings

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/runtime/host"
)

const minIPv6MTU = 1280

// SetNetwork puts the network options of the node's cluster in force.
func (s *Settings) SetNetwork(o clusternet.Options) {
	s.Network = o
	s.Services.Prefix6 = o.Services6
}

// NodeNetwork returns how this agent runs the network.
func (s *Settings) NodeNetwork() clusternet.Node {
	return clusternet.Node{IPv6: s.Network.DualStack(), CNI: s.Network.CNI, NoServiceRules: !s.ServiceRules, NoNetworkPolicies: !s.NetworkPolicies}
}

// ResumeNetwork applies the network options that an earlier agent or the cluster has recorded, and refuses
// settings that contradict them. A single node also takes new options from its settings; those of a server
// take effect through the ClusterNetwork object. multiNode is set for a member of a multi-node cluster,
// and hasPods if pods have sandboxes on the pod network.
func (s *Settings) ResumeNetwork(recorded clusternet.Options, multiNode, hasPods bool) error {
	next, err := s.mergeNetworkOptions(recorded, multiNode, hasPods)
	if err != nil {
		return lifecycle.RefusedError{Err: err}
	}
	s.SetNetwork(next)
	return nil
}

// mergeNetworkOptions combines the recorded options with the settings, and validates the result.
func (s *Settings) mergeNetworkOptions(recorded clusternet.Options, multiNode, hasPods bool) (clusternet.Options, error) {
	requested, next := s.NetworkOptions(), recorded
	// A single node can add IPv6 ranges. Existing ranges never change.
	switch {
	case !requested.DualStack():
	case !recorded.DualStack() && !multiNode:
		next.Pods6, next.Services6 = requested.Pods6, requested.Services6
	case recorded.DualStack() && (requested.Pods6 != recorded.Pods6 || requested.Services6 != recorded.Services6):
		return next, fmt.Errorf("--pod-cidr and --service-cidr: the cluster has the IPv6 ranges %s and %s, which cannot change: specify those, or omit the IPv6 ranges", recorded.Pods6, recorded.Services6)
	}
	// Only a single node without pods can switch between the built-in network and a CNI plugin.
	switch {
	case s.PodNetwork == "" || requested.CNI == recorded.CNI:
	case multiNode:
		return next, fmt.Errorf("--pod-network %s: the cluster was created with --pod-network %s, and a multi-node cluster cannot change that: omit the flag", s.PodNetwork, podNetwork(recorded))
	case hasPods:
		return next, fmt.Errorf("--pod-network %s: pods are running on the pod network %s: stop them with \"troupe down\" first", s.PodNetwork, podNetwork(recorded))
	default:
		next.CNI = requested.CNI
	}
	if requested.DualStack() && !recorded.DualStack() {
		networks, _ := host.Networks6() // "troupe doctor" reports a host without IPv6
		if err := checkUnused(requested, next.CNI, networks); err != nil {
			return next, err
		}
	}
	if next.CNI && s.WireGuard.Enabled {
		return next, errors.New("--wireguard: the mesh is part of the built-in pod network, and this cluster uses --pod-network cni: use the encryption of the CNI plugin instead")
	}
	if (next.DualStack() || requested.DualStack()) && s.WireGuard.MTU < minIPv6MTU {
		return next, fmt.Errorf("--wireguard-mtu %d: IPv6 needs at least %d", s.WireGuard.MTU, minIPv6MTU)
	}
	if next.CNI && s.CNI.Chain != "" {
		return next, errors.New("--cni-chain extends the built-in pod network, and this cluster uses --pod-network cni: add the plugins to the network's configuration list instead")
	}
	return next, cmp.Or(next.Validate(s.Pods), requested.Validate(s.Pods), s.CheckAddressPool(next))
}

// checkUnused refuses new IPv6 ranges that overlap a network of the host, because they cannot be changed
// later. A wider route is no conflict, and neither is what a CNI plugin has set up within a range.
func checkUnused(o clusternet.Options, cni bool, networks []host.Network) error {
	for _, n := range networks {
		for _, r := range []struct {
			flag   string
			prefix netip.Prefix
		}{{"--pod-cidr", o.Pods6}, {"--service-cidr", o.Services6}} {
			within := n.Prefix.Bits() >= r.prefix.Bits()
			widerRoute := !within && n.Routed
			fromPlugin := cni && within && !n.Uplink
			if n.Prefix.Overlaps(r.prefix) && !widerRoute && !fromPlugin {
				return fmt.Errorf("%s: %s overlaps the host's %s, and an IPv6 range cannot be changed later: choose one that no network uses, such as a random prefix in fd00::/8", r.flag, r.prefix, n)
			}
		}
	}
	return nil
}

func podNetwork(o clusternet.Options) string {
	if o.CNI {
		return config.CNINetwork
	}
	return config.BuiltinNetwork
}
