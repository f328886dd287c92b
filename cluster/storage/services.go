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

// addresses replaces Kubernetes' allocator of one family's cluster IPs. The registry allocates them
// within the write, so a request for any address is passed on, and a specific address is refused here
// only if no Service can have it. A dry run never reaches the registry, and sees what is free now.
type addresses struct {
	store  *Store
	family clusternet.Family
	dry    bool
}

// allocators returns the allocators of the cluster's families.
func (s *Store) allocators() map[core.IPFamily]ipallocator.Interface {
	all := map[core.IPFamily]ipallocator.Interface{core.IPv4Protocol: addresses{store: s}}
	if s.services.Prefix6.IsValid() {
		all[core.IPv6Protocol] = addresses{store: s, family: clusternet.IPv6}
	}
	return all
}

var _ ipallocator.Interface = addresses{}

// Allocate implements [ipallocator.Interface].
func (a addresses) Allocate(ip net.IP) error {
	address, _ := netip.AddrFromSlice(ip)
	address = address.Unmap()
	if err := a.store.services.Check(address); err != nil {
		return err
	}
	if a.dry && a.Has(ip) {
		return ipallocator.ErrAllocated
	}
	return nil
}

// AllocateNext implements [ipallocator.Interface].
func (a addresses) AllocateNext() (net.IP, error) {
	if !a.dry {
		return net.ParseIP(clusternet.Select(a.family, api.AnyClusterIP, api.AnyClusterIP6)), nil
	}
	address, ok := a.store.services.Of(a.family).Free(0, a.store.held)
	if !ok {
		return nil, ipallocator.ErrFull
	}
	return address.AsSlice(), nil
}

// Has implements [ipallocator.Interface].
func (a addresses) Has(ip net.IP) bool { return a.store.held(api.AddressTerm(ip.String())) }

// held tells whether a service has a term, as far as this machine knows.
func (s *Store) held(term string) bool { return len(s.hub.Index(term, "services")) > 0 }

// CIDR implements [ipallocator.Interface].
func (a addresses) CIDR() net.IPNet {
	r := a.store.services.Of(a.family)
	return net.IPNet{IP: r.Masked().Addr().AsSlice(), Mask: net.CIDRMask(r.Bits(), a.family.Bits())}
}

// IPFamily implements [ipallocator.Interface].
func (a addresses) IPFamily() core.IPFamily { return core.IPFamily(a.family.Core()) }

// DryRun implements [ipallocator.Interface].
func (a addresses) DryRun() ipallocator.Interface {
	return addresses{store: a.store, family: a.family, dry: true}
}

// Release implements [ipallocator.Interface]: what no service has any more is free.
func (addresses) Release(net.IP) error { return nil }

// ForEach implements [ipallocator.Interface].
func (addresses) ForEach(func(net.IP)) {}

// Destroy implements [ipallocator.Interface].
func (addresses) Destroy() {}

// EnableMetrics implements [ipallocator.Interface].
func (addresses) EnableMetrics() {}

// ports is the same for node ports. Kubernetes' own machinery asks Has for a
// dry run, and makes a number up for what may be any.
type ports struct{ store *Store }

var _ portallocator.Interface = ports{}

// Allocate implements [portallocator.Interface].
func (p ports) Allocate(port int) error { return p.store.services.NodePorts.Check(port) }

// AllocateNext implements [portallocator.Interface].
func (p ports) AllocateNext() (int, error) {
	return p.store.services.NodePorts.Placeholder(p.store.requests.Add(1)), nil
}

// Has implements [portallocator.Interface].
func (p ports) Has(port int) bool { return p.store.held(api.NodePortTerm(int32(port))) }

// Release implements [portallocator.Interface].
func (ports) Release(int) error { return nil }

// ForEach implements [portallocator.Interface].
func (ports) ForEach(func(int)) {}

// Destroy implements [portallocator.Interface].
func (ports) Destroy() {}

// EnableMetrics implements [portallocator.Interface].
func (ports) EnableMetrics() {}
