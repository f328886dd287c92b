package addresses

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/api/floating"
)

// Several owners, such as LoadBalancer Services, can share one floating address. In this file, owners maps each
// address to the requests that use it.

// tryShare adds r to the owners of the lowest address that it can share, and reports whether there is
// one. If that address is still being probed, r waits with its other owners.
func tryShare(t *floating.Table, r floating.Request, owners map[netip.Addr][]floating.Request) bool {
	if !r.Shares() {
		return false
	}
	for _, address := range slices.SortedFunc(maps.Keys(owners), netip.Addr.Compare) {
		if !r.CanJoin(owners[address]) || !r.Accepts(address) {
			continue
		}
		// Copy the allocation of any current owner. There is none while the address is being probed.
		firstOwner := owners[address][0]
		if a := t.For(firstOwner); a.Address.IsValid() {
			a.Owner = r.Owner
			t.Allocations = append(t.Allocations, a)
		}
		owners[address] = append(owners[address], r)
		return true
	}
	return false
}

// keepsAddress reports whether r keeps its current address, given the stored owners of each address. If r
// specifies another address, it normally loses the current one. An address in an annotation, however, may have
// been written for an add-on's pool, so r then tolerates the current one and moves only once the other is
// available.
func keepsAddress(r floating.Request, current netip.Addr, pool floating.Pool, owners map[netip.Addr][]floating.Request) bool {
	requested, _ := netip.ParseAddr(r.Address) // no pool contains the zero Addr
	switch {
	case !pool.Contains(current):
		return false
	case r.Accepts(current):
		return true
	case !r.Tolerates(current):
		return false
	}
	requestedIsAvailable := pool.Contains(requested) && r.CanJoin(owners[requested])
	return !requestedIsAvailable
}

// onePerAddress returns the first of the sorted allocations of each address.
func onePerAddress(allocations []floating.Allocation) []floating.Allocation {
	return slices.CompactFunc(slices.Clone(allocations), func(a, b floating.Allocation) bool { return a.Address == b.Address })
}
