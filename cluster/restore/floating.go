package restore

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/mesh"
)

// mergeFloatingAddresses keeps the present address pool. A cluster that never had one takes the snapshot's, if its
// nodes can use it.
func mergeFloatingAddresses(r *restoration, restored, present objects) {
	saved, _ := floating.Decode(restored[floating.Key])
	table, hasTable := floating.Decode(present[floating.Key])
	hosts := r.hostAddresses()
	usable := slices.DeleteFunc(slices.Clone(saved.Allocations), func(a floating.Allocation) bool {
		known := a.Subnet.IsValid() && len(hosts) > 0
		return known && !slices.ContainsFunc(hosts, a.Subnet.Contains)
	})
	switch {
	case !saved.Active():
	case hasTable:
		if table.Pool.String() != saved.Pool.String() {
			r.warn("the address pool stays %s, although the snapshot has %s: update the DNS records of addresses that change", table.Pool, saved.Pool)
		}
		if r.rehearsal {
			break
		}
		table.Allocations = mergeAllocations(table, usable)
		configMap := present[floating.Key].(*corev1.ConfigMap).DeepCopy()
		configMap.Data = table.Data()
		restored[floating.Key] = configMap
		return
	case r.rehearsal:
		r.warn("the address pool %s was not restored, because a read-only repository indicates that the snapshot's cluster still uses it: set --address-pool on a server to get floating addresses", saved.Pool)
	case len(usable) < len(saved.Allocations):
		r.warn("the address pool %s was not restored, because it has addresses outside the nodes' subnets: set --address-pool on a server to get floating addresses", saved.Pool)
	default:
		saved.APIPort = 0 // the leader sets its own
		configMap := restored[floating.Key].(*corev1.ConfigMap).DeepCopy()
		configMap.Data = saved.Data()
		restored[floating.Key] = configMap
		return
	}
	fromPresent(r, restored, present)
}

// mergeAllocations returns the saved addresses to their owners, as far as the present pool has them. The API keeps
// its present address, and no address changes its node.
func mergeAllocations(present floating.Table, saved []floating.Allocation) []floating.Allocation {
	ofAPI := slices.DeleteFunc(slices.Clone(present.Allocations), func(a floating.Allocation) bool { return a.Owner != floating.API })
	var merged []floating.Allocation
	for _, candidates := range [][]floating.Allocation{ofAPI, saved, present.Allocations} {
		preferred := floating.Table{Allocations: merged} // owners of the same list can share an address
		for _, a := range candidates {
			sameAddress := func(other floating.Allocation) bool { return other.Address == a.Address }
			served := preferred.For(floating.Request{Owner: a.Owner, Family: clusternet.FamilyOf(a.Address)}).Address.IsValid()
			if served || !present.Pool.Contains(a.Address) || slices.ContainsFunc(preferred.Allocations, sameAddress) {
				continue
			}
			if i := slices.IndexFunc(present.Allocations, sameAddress); i >= 0 {
				held := present.Allocations[i]
				a.Node, a.Generation, a.Subnet = held.Node, held.Generation, held.Subnet
			}
			merged = append(merged, a)
		}
	}
	slices.SortStableFunc(merged, func(a, b floating.Allocation) int { return a.Address.Compare(b.Address) })
	return merged
}

// hostAddresses returns the addresses of the present nodes' hosts.
func (r *restoration) hostAddresses() (all []netip.Addr) {
	nodes, _ := r.read(r.present, kind{resource: "nodes"}) // an unreadable Node cannot hold an address
	for _, o := range nodes {
		n := o.(*corev1.Node)
		all = append(all, api.ReservedOf(n).Addresses...)
		for _, a := range mesh.HostAddresses(n) {
			if ip, err := netip.ParseAddr(a.Address); err == nil {
				all = append(all, ip)
			}
		}
	}
	return all
}
