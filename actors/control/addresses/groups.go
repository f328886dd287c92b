package addresses

import (
	"net/netip"
	"slices"

	"github.com/troupe-sh/troupe/api/floating"
)

// group is the allocations of floating addresses that one node must hold together: the IPv4 and IPv6 address of an
// owner, such as a Service, and those of the owners that share one of the addresses. IPv4 comes first.
type group []*floating.Allocation

// groupsOf partitions allocations that are sorted by address, and keeps their order.
func groupsOf(allocations []floating.Allocation) (groups []group) {
	parent := make([]int, len(allocations)) // union-find; each root is its group's first allocation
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
		parent[i] = i
		if i > 0 && allocations[i-1].Address == a.Address {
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
			index[i] = len(groups)
			groups = append(groups, nil)
		}
		at := index[root(i)]
		groups[at] = append(groups[at], &allocations[i])
	}
	return groups
}

// deciding returns the allocations that select the group's holder. Services that share an address have the same
// possible holders. Those at the ingress's address follow the ingress, so that they cannot move it.
func (g group) deciding() group {
	ofIngress := slices.DeleteFunc(slices.Clone(g), func(a *floating.Allocation) bool { return a.Owner != floating.Ingress })
	if len(ofIngress) > 0 {
		return ofIngress
	}
	return g
}

// moveTo gives the group's addresses to the node holder, except those in whose subnet it has no address. If two
// nodes announce an address, the higher generation wins, so a moved address gets a generation above both its old
// one and the replica's sequence number. load, the number of addresses by node, is kept up to date.
func (g group) moveTo(holder string, c planInput, load map[string]int) {
	n, _ := findNode(c.nodes, holder)
	var previous netip.Addr
	for i, a := range g {
		to := holder
		if !n.addressFor(*a).IsValid() {
			to = ""
		}
		if a.Address == previous { // a shared address moves and counts only once
			a.Node, a.Generation = g[i-1].Node, g[i-1].Generation
		} else if to != a.Node {
			load[a.Node]--
			load[to]++
			a.Node = to
			a.Generation = max(c.sequence, a.Generation) + 1
		}
		previous = a.Address
	}
}
