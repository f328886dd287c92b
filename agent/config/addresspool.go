package config

import (
	"fmt"
	"net/netip"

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
