package addresses

import (
	"net/netip"

	"github.com/troupe-sh/troupe/api/floating"
)

// group is the allocations that must have one holder: an owner's addresses of both families, and
// with them those of the owners that share one of the addresses. IPv4 comes first.
type group []*floating.Allocation

// groupsOf partitions allocations that are sorted by address, and keeps their order.
func groupsOf(allocations []floating.Allocation) (groups []group) {
	parent := make([]int, len(allocations)) // a forest, whose roots are the groups' first allocations
	root := func(i int) int {
		for parent[i] != i {
			i = parent[i]
		}
		return i
	}
	join := func(i, j int) {
		i, j = root(i), root(j)
		parent[max(i, j)] = min(i, j)
	}
	byOwner := make(map[floating.Owner]int, len(allocations))
	for i, a := range allocations {
		if parent[i] = i; i > 0 && allocations[i-1].Address == a.Address {
			join(i-1, i)
		}
		if j, ok := byOwner[a.Owner]; ok {
			join(j, i)
		}
		byOwner[a.Owner] = i
	}
	index := make([]int, len(allocations)) // of each root's group
	for i := range allocations {
		if root(i) == i {
			index[i], groups = len(groups), append(groups, nil)
		}
		at := index[root(i)]
		groups[at] = append(groups[at], &allocations[i])
	}
	return groups
}

// move gives the group's addresses to holder, except those in whose subnet it has no address.
func (g group) move(holder string, c cluster, load map[string]int) {
	n, _ := findNode(c.nodes, holder)
	var previous netip.Addr
	for i, a := range g {
		to := holder
		if !n.addressFor(*a).IsValid() {
			to = ""
		}
		if a.Address == previous {
			a.Node, a.Generation = g[i-1].Node, g[i-1].Generation
		} else if to != a.Node {
			load[a.Node]--
			load[to]++
			a.Node, a.Generation = to, max(c.sequence, a.Generation)+1
		}
		previous = a.Address
	}
}
