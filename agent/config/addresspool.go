package config

import (
	"fmt"
	"net/netip"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
)

// completeAddressPool rejects a pool with addresses that have another use, and makes its form canonical.
func (c *Config) completeAddressPool() error {
	if c.AddressPool == "" {
		return nil
	}
	pool, err := floating.ParsePool(c.AddressPool)
	if err != nil {
		return fmt.Errorf("addressPool: %w", err)
	}
	for _, r := range c.ranges() {
		if pool.Overlaps(r.cidr) {
			return fmt.Errorf("addressPool: %s overlaps the %s range %s: set --address-pool to unused addresses of the nodes' subnet", pool, r.name, r.cidr)
		}
	}
	ipv4, ipv6, _ := AdvertiseAddresses(c.Advertise) // both are invalid if it is not set
	for _, own := range []netip.Addr{ipv4, ipv6} {
		if own.IsValid() && pool.Contains(own) {
			return fmt.Errorf("addressPool: %s includes this node's address %s: set --address-pool to unused addresses of the nodes' subnet", pool, own)
		}
	}
	c.AddressPool = pool.String()
	return nil
}

// CheckAddressPool returns an error if the pool does not fit the network of the node's cluster, which
// can be dual-stack although this configuration is not.
func (c *Config) CheckAddressPool(cluster clusternet.Options) error {
	pool, _ := floating.ParsePool(c.AddressPool) // it has been validated, or is not set
	if pool.Has(clusternet.IPv6) && !cluster.DualStack() && !c.NetworkOptions().DualStack() {
		return fmt.Errorf("addressPool: %s is IPv6, but the cluster is not dual-stack: remove it from --address-pool, or add IPv6 ranges to --pod-cidr and --service-cidr", pool.Of(clusternet.IPv6))
	}
	for _, r := range []netip.Prefix{cluster.Pods6, cluster.Services6} {
		if pool.Overlaps(r) {
			return fmt.Errorf("addressPool: %s overlaps the cluster's range %s: set --address-pool to unused addresses of the nodes' subnet", pool, r)
		}
	}
	return nil
}
