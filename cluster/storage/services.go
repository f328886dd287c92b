package storage

import (
	"net"
	"net/netip"

	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/kubernetes/pkg/registry/core/service/ipallocator"
	"k8s.io/kubernetes/pkg/registry/core/service/portallocator"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// ipAllocator replaces Kubernetes' allocator of one family's cluster IPs. The registry actor, which orders all
// writes, allocates them when it stores the Service. A request for any address therefore gets a placeholder, and a
// specific address is refused here only if no Service can have it. A dry run never reaches the registry, and sees
// what is free now.
type ipAllocator struct {
	store  *Store
	family clusternet.Family
	dryRun bool
}

// allocators returns the allocators of the cluster's families.
func (s *Store) allocators() map[core.IPFamily]ipallocator.Interface {
	all := map[core.IPFamily]ipallocator.Interface{core.IPv4Protocol: ipAllocator{store: s}}
	if s.services.Prefix6.IsValid() {
		all[core.IPv6Protocol] = ipAllocator{store: s, family: clusternet.IPv6}
	}
	return all
}

var _ ipallocator.Interface = ipAllocator{}

// Allocate implements [ipallocator.Interface].
func (a ipAllocator) Allocate(ip net.IP) error {
	address, _ := netip.AddrFromSlice(ip)
	address = address.Unmap()
	if err := a.store.services.Check(address); err != nil {
		return err
	}
	if a.dryRun && a.Has(ip) {
		return ipallocator.ErrAllocated
	}
	return nil
}

// AllocateNext implements [ipallocator.Interface].
func (a ipAllocator) AllocateNext() (net.IP, error) {
	if !a.dryRun {
		return net.ParseIP(clusternet.Select(a.family, api.AnyClusterIP, api.AnyClusterIP6)), nil
	}
	const seed = 0
	address, ok := a.store.services.Of(a.family).Free(seed, a.store.isAllocated)
	if !ok {
		return nil, ipallocator.ErrFull
	}
	return address.AsSlice(), nil
}

// Has implements [ipallocator.Interface].
func (a ipAllocator) Has(ip net.IP) bool { return a.store.isAllocated(api.AddressTerm(ip.String())) }

// isAllocated reports whether a Service in the local replica has the index term of an IP or node port.
func (s *Store) isAllocated(term string) bool { return len(s.hub.Index(term, "services")) > 0 }

// CIDR implements [ipallocator.Interface].
func (a ipAllocator) CIDR() net.IPNet {
	r := a.store.services.Of(a.family)
	return net.IPNet{IP: r.Masked().Addr().AsSlice(), Mask: net.CIDRMask(r.Bits(), a.family.Bits())}
}

// IPFamily implements [ipallocator.Interface].
func (a ipAllocator) IPFamily() core.IPFamily { return core.IPFamily(a.family.Core()) }

// DryRun implements [ipallocator.Interface].
func (a ipAllocator) DryRun() ipallocator.Interface {
	return ipAllocator{store: a.store, family: a.family, dryRun: true}
}

// Release implements [ipallocator.Interface]. An address is free as soon as no Service has it.
func (ipAllocator) Release(net.IP) error { return nil }

// ForEach implements [ipallocator.Interface].
func (ipAllocator) ForEach(func(net.IP)) {}

// Destroy implements [ipallocator.Interface].
func (ipAllocator) Destroy() {}

// EnableMetrics implements [ipallocator.Interface].
func (ipAllocator) EnableMetrics() {}

// portAllocator is like ipAllocator, for node ports. In a dry run Kubernetes calls Has, and invents a number
// for an unspecified port.
type portAllocator struct{ store *Store }

var _ portallocator.Interface = portAllocator{}

// Allocate implements [portallocator.Interface].
func (p portAllocator) Allocate(port int) error { return p.store.services.NodePorts.Check(port) }

// AllocateNext implements [portallocator.Interface]. Consecutive calls return different placeholders, because the
// registry gives the same node port to those ports of a Service that share a placeholder.
func (p portAllocator) AllocateNext() (int, error) {
	return p.store.services.NodePorts.Placeholder(p.store.placeholderCount.Add(1)), nil
}

// Has implements [portallocator.Interface].
func (p portAllocator) Has(port int) bool { return p.store.isAllocated(api.NodePortTerm(int32(port))) }

// Release implements [portallocator.Interface].
func (portAllocator) Release(int) error { return nil }

// ForEach implements [portallocator.Interface].
func (portAllocator) ForEach(func(int)) {}

// Destroy implements [portallocator.Interface].
func (portAllocator) Destroy() {}

// EnableMetrics implements [portallocator.Interface].
func (portAllocator) EnableMetrics() {}
