package addresses

import (
	"cmp"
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
		if !r.CanJoin(owners[address]) || !r.Accepts(address) || t.Ingress.Excludes(r, address) {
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

// onePerAddress returns the first of the sorted allocations of each address.
func onePerAddress(allocations []floating.Allocation) []floating.Allocation {
	return slices.CompactFunc(slices.Clone(allocations), func(a, b floating.Allocation) bool { return a.Address == b.Address })
}

// compareAllocations sorts by address. The ingress comes first at its address, so that the grant names it: nodes
// keep Services off the ingress's ports by the grant's owner.
func compareAllocations(a, b floating.Allocation) int {
	return cmp.Or(a.Address.Compare(b.Address), ingressFirst(a.Owner, b.Owner))
}

func ingressFirst(a, b floating.Owner) int {
	switch {
	case a == b:
	case a == floating.Ingress:
		return -1
	case b == floating.Ingress:
		return 1
	}
	return 0
}
