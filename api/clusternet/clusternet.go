// Package clusternet defines the network options that all nodes of a cluster share: the IPv6 ranges
// and the source of the pod network. An agent reads them at its start, and restarts when they change.
package clusternet

import (
	"errors"
	"fmt"
	"net/netip"
)

// Options are the network settings of a cluster beyond its IPv4 ranges. The zero value is an
// IPv4 cluster with the built-in pod network.
type Options struct {
	// Pods6 and Services6 are both valid in a dual-stack cluster, and otherwise both invalid.
	Pods6     netip.Prefix `json:"pods6,omitzero"`
	Services6 netip.Prefix `json:"services6,omitzero"`
	// CNI reports that plugins give pods their interfaces and addresses.
	CNI bool `json:"cni,omitempty"`
}

// DualStack reports whether the cluster has IPv6 ranges.
func (o Options) DualStack() bool { return o.Pods6.IsValid() }

// Families returns the cluster's IP families, the primary one first.
func (o Options) Families() []Family {
	if o.DualStack() {
		return []Family{IPv4, IPv6}
	}
	return []Family{IPv4}
}

// The limits of the IPv6 Service range are those of Kubernetes' bitmap allocator, and of an IPv4 /28.
const (
	minServiceBits = 108
	maxServiceBits = 124
)

// Validate checks the IPv6 ranges of a cluster whose IPv4 pod range is pods4.
func (o Options) Validate(pods4 netip.Prefix) error {
	switch {
	case !o.Pods6.IsValid() && !o.Services6.IsValid():
		return nil
	case !o.Services6.IsValid():
		return errors.New("the pod range has an IPv6 part, but the Service range has none: add one to --service-cidr, such as fd77:2::/112")
	case !o.Pods6.IsValid():
		return errors.New("the Service range has an IPv6 part, but the pod range has none: add one to --pod-cidr, such as fd77:1::/56")
	}
	for _, p := range []netip.Prefix{o.Pods6, o.Services6} {
		a := p.Masked().Addr()
		unicast := routable.Contains(a) || uniqueLocal.Contains(a)
		if !a.Is6() || a.Is4In6() || !unicast {
			return fmt.Errorf("%s is not a unicast IPv6 range: use part of %s, or a public range that is routed to the cluster", p, "fd00::/8")
		}
	}
	hostBits4 := 32 - pods4.Bits()
	if longest := 128 - hostBits4; o.Pods6.Bits() > longest {
		return fmt.Errorf("the IPv6 pod range %s has fewer addresses than %s: use a /%d or larger, such as a /56", o.Pods6, pods4, longest)
	}
	if bits := o.Services6.Bits(); bits < minServiceBits || bits > maxServiceBits {
		return fmt.Errorf("the IPv6 Service range %s must be between a /%d and a /%d, such as a /112", o.Services6, minServiceBits, maxServiceBits)
	}
	if o.Pods6.Overlaps(o.Services6) {
		return fmt.Errorf("the Service range %s overlaps the pod range %s: change --service-cidr or --pod-cidr", o.Services6, o.Pods6)
	}
	return nil
}

var (
	routable    = netip.MustParsePrefix("2000::/3")
	uniqueLocal = netip.MustParsePrefix("fc00::/7")
)
