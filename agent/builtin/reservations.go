package builtin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/reservation"
)

// This file enforces the rules of package reservation.

// canClaim reports whether o is of a kind that [checkClaims] can reject.
func canClaim(o api.Object) bool {
	switch o := o.(type) {
	case *corev1.Service:
		return api.WantsBuiltInBalancer(o) || len(o.Spec.ExternalIPs) > 0
	case *corev1.ConfigMap:
		return reservation.Is(o)
	}
	_, isIngress := o.(*networkingv1.Ingress)
	return isIngress
}

// checkClaims checks the claims that a request adds to an Ingress, a Service or a reservation.
func checkClaims(state *journal.State, index *ingressapi.Index, o api.Object, can apiserver.Permissions) error {
	added := claimsOf(state, index, o)
	if record, exists := state.Get(api.KeyOf(o)); exists {
		added = added.Difference(claimsOf(state, index, journal.DecodeOrSkip[api.Object](record)))
	}
	if added.Len() == 0 {
		return nil
	}
	holders := portHolders(state)
	if _, isReservation := o.(*corev1.ConfigMap); isReservation {
		addHostOwners(holders, index, added.UnsortedList())
		for _, claim := range sets.List(added) {
			if holder := holders[claim]; holder == nil || holder.GetNamespace() != o.GetNamespace() {
				return fmt.Errorf("this namespace does not hold %s, and so cannot reserve it", claim)
			}
		}
		return nil
	}
	ing, isIngress := o.(*networkingv1.Ingress)
	reserved := newestReservations(state)
	if isIngress {
		addHostOwners(holders, index, slices.Concat(index.Affected(ing), slices.Collect(maps.Keys(reserved))))
	}
	for host := range added {
		if covering := reserved[ingressapi.Wildcard(host)]; isIngress && covering != nil && reserved[host] == nil {
			reserved[host] = covering
		}
	}
	maps.Copy(reserved, holders) // a claim that is in use has been taken over
	for _, claim := range slices.Sorted(maps.Keys(reserved)) {
		holder := reserved[claim]
		requested := added.Has(claim) || isIngress && added.Has(ingressapi.Wildcard(claim))
		if !requested || !composelabels.IsManaged(holder) || holder.GetNamespace() == o.GetNamespace() {
			continue
		}
		isShared := isIngress && index.Owner(claim) != nil && index.Allows(ing, claim)
		if !isShared && !can("delete", api.ConfigMaps, holder.GetNamespace()) {
			return fmt.Errorf(`%s belongs to a Compose project in another namespace, even while that project is down: choose another, or ask the project's owner to release it`, claim)
		}
	}
	return nil
}

// claimsOf returns the hosts or ports that an object requests or reserves.
func claimsOf(state *journal.State, index *ingressapi.Index, o api.Object) sets.Set[string] {
	claims := sets.New[string]()
	switch o := o.(type) {
	case *networkingv1.Ingress:
		if index.Serves(o) {
			claims.Insert(ingressapi.Hosts(o)...)
		}
	case *corev1.Service:
		if api.WantsBuiltInBalancer(o) || hasNodeAddress(state, o) {
			for _, p := range o.Spec.Ports {
				claims.Insert(reservation.Port(p.Port, p.Protocol))
			}
		}
	case *corev1.ConfigMap:
		claims.Insert(reservation.Claims(o)...)
	}
	return claims.Delete("") // nobody owns the rules without a host
}

// hasNodeAddress reports whether one of a Service's external IPs is a node's, where the load balancers have their ports.
func hasNodeAddress(state *journal.State, s *corev1.Service) bool {
	isExternalIP := func(a corev1.NodeAddress) bool { return slices.Contains(s.Spec.ExternalIPs, a.Address) }
	return slices.ContainsFunc(journal.DecodeAllOrSkip[*corev1.Node](state.List("nodes", "")), func(n *corev1.Node) bool {
		return slices.ContainsFunc(n.Status.Addresses, isExternalIP)
	})
}

// portHolders returns the Service that has each port on the nodes' addresses.
func portHolders(state *journal.State) map[string]api.Object {
	holders := map[string]api.Object{}
	for _, s := range journal.DecodeAllOrSkip[*corev1.Service](state.List("services", "")) {
		if api.WantsBuiltInBalancer(s) {
			for _, claim := range reservation.HeldPorts(s) {
				holders[claim] = s
			}
		}
	}
	return holders
}

func addHostOwners(holders map[string]api.Object, index *ingressapi.Index, hosts []string) {
	for _, host := range hosts {
		if owner := index.Owner(host); owner != nil {
			holders[host] = owner
		}
	}
}

// newestReservations returns the reservation that counts for each claim. An older one is from before a takeover.
func newestReservations(state *journal.State) map[string]api.Object {
	named := slices.DeleteFunc(slices.Clone(state.List(api.ConfigMaps, "")), func(r *journal.Record) bool {
		return !strings.HasSuffix(r.Key.Name, reservation.Suffix)
	})
	newest := map[string]api.Object{}
	for _, c := range journal.DecodeAllOrSkip[*corev1.ConfigMap](named) {
		for _, claim := range reservation.Claims(c) {
			if other := newest[claim]; other == nil || other.GetCreationTimestamp().Time.Before(c.CreationTimestamp.Time) {
				newest[claim] = c
			}
		}
	}
	return newest
}
