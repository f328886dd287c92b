package services

import (
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// A floating address is a virtual IP from the cluster's pool, which one node (its holder) announces, as in
// MetalLB's layer 2 mode. This file publishes the allocations of floating.Table in the Services' status.

// floatingStatus returns the status of a load balancer whose requests the pool serves. The
// Service has all ports of its addresses and none on the nodes, so the status lists no ports.
func (s *state) floatingStatus(svc *corev1.Service, table floating.Table, requests []floating.Request) (status corev1.LoadBalancerStatus, problems []problem) {
	for _, r := range requests {
		if p := table.ServiceProblem(r, reconcile.Lookup(s.hub)); p.Reason != "" {
			problems = append(problems, problem{p.Reason, p.Message})
		}
		// The allocated address is published if it satisfies the request. It also stays published while an annotation
		// requests another address that is unavailable.
		if a := table.For(r).Address; r.Tolerates(a) {
			status.Ingress = append(status.Ingress, corev1.LoadBalancerIngress{IP: a.String(), IPMode: ptr.To(corev1.LoadBalancerIPModeVIP)})
		}
	}
	if len(status.Ingress) == 0 {
		return status, problems
	}
	// The exception to "all ports" are those on which the nodes communicate with each other.
	agents := s.agentPorts()
	for _, p := range svc.Spec.Ports {
		if agents[api.BalancerTerm(p)] {
			problems = append(problems, agentPortTaken(p))
		}
	}
	return status, problems
}

// balancersAffectedBy returns the load balancers that a change of the address table concerns.
func balancersAffectedBy(hub *journal.Hub, c journal.Changed) (keys []api.Key) {
	oldTable, _ := floating.Decode(reconcile.Object(c.Old))
	newTable, _ := floating.Decode(reconcile.Object(c.New))
	before := addressesOf(oldTable)
	after := addressesOf(newTable)
	samePool := oldTable.Pool.String() == newTable.Pool.String()
	sameObstacles := slices.Equal(oldTable.InUse, newTable.InUse) && oldTable.Ingress.Equal(newTable.Ingress)
	if samePool && sameObstacles && maps.EqualFunc(before, after, slices.Equal) {
		return nil // only a holder has changed
	}
	for _, record := range hub.List("services", "") {
		requests := floating.RequestsOf(journal.MustDecode[*corev1.Service](record))
		owner := floating.ServiceOwner(record.Key.Namespace, record.Key.Name)
		// A Service that lacks its address is always included, because the reason may have changed. InUse, for
		// example, lists the addresses that it cannot get because a host or an external IP has them.
		unallocated := slices.ContainsFunc(requests, func(r floating.Request) bool { return !slices.ContainsFunc(after[owner], r.Accepts) })
		changed := !samePool || !slices.Equal(after[owner], before[owner])
		if len(requests) > 0 && (unallocated || changed) {
			keys = append(keys, record.Key)
		}
	}
	return keys
}

func addressesOf(t floating.Table) map[floating.Owner][]netip.Addr {
	all := map[floating.Owner][]netip.Addr{}
	for _, a := range t.Allocations {
		all[a.Owner] = append(all[a.Owner], a.Address)
	}
	return all
}

// explainAddress adds the state of the Service's floating addresses to r, which is about its backends.
func (s *state) explainAddress(svc *corev1.Service, r *messages.Reason) *messages.Reason {
	if !api.WantsBuiltInBalancer(svc) {
		return r
	}
	table := floating.Read(s.hub)
	for _, request := range table.Pool.Serves(floating.RequestsOf(svc)) {
		switch a := table.For(request); {
		case a.Node != "":
			why.Append(r, "; node %s holds its address %s", a.Node, a.Address)
		case r.State != messages.ReasonState_REASON_STATE_DONE: // the backends are the first problem
		case !a.Address.IsValid():
			return why.Waiting(catalog.AddressPending, "is waiting for a floating address")
		default:
			return why.Stuck(catalog.NoNodeForAddress, "has no node for its address %s: none is ready, in that subnet, not excluded from load balancers and, with externalTrafficPolicy: Local, runs an endpoint", a.Address)
		}
	}
	return r
}
