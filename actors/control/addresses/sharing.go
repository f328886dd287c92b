package addresses

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/api/floating"
)

// share adds r to the owners of the lowest address that it can share, and reports whether there is
// one. If that address is still being probed, r waits with its other owners.
func share(t *floating.Table, r floating.Request, owners map[netip.Addr][]floating.Request) bool {
	if !r.Shares() {
		return false
	}
	for _, address := range slices.SortedFunc(maps.Keys(owners), netip.Addr.Compare) {
		if !r.CanJoin(owners[address]) || !r.Accepts(address) {
			continue
		}
		if a := t.For(owners[address][0]); a.Address.IsValid() {
			a.Owner = r.Owner
			t.Allocations = append(t.Allocations, a)
		}
		owners[address] = append(owners[address], r)
		return true
	}
	return false
}

// keeps reports whether r keeps its address a, given the stored owners of each address.
func keeps(r floating.Request, a netip.Addr, pool floating.Pool, owners map[netip.Addr][]floating.Request) bool {
	requested, _ := netip.ParseAddr(r.Address) // no pool contains the zero Addr
	switch {
	case !pool.Contains(a):
		return false
	case r.Accepts(a):
		return true
	case !r.Tolerates(a):
		return false
	}
	requestedIsAvailable := pool.Contains(requested) && r.CanJoin(owners[requested])
	return !requestedIsAvailable
}

// distinct returns the first of the sorted allocations of each address.
func distinct(allocations []floating.Allocation) []floating.Allocation {
	return slices.CompactFunc(slices.Clone(allocations), func(a, b floating.Allocation) bool { return a.Address == b.Address })
}
