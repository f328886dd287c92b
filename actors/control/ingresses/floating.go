package ingresses

import (
	"slices"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// A floating address is a virtual IP from the cluster's pool that moves between nodes. This file decides
// when the status of an Ingress lists such addresses.

// useFloatingAddress replaces the nodes' addresses with the ingress's floating addresses, if the
// cluster has a pool with IPv4 addresses. The nodes' addresses remain if those are exhausted.
func (summary *nodeSummary) useFloatingAddress(t floating.Table) {
	if !t.Pool.Has(clusternet.IPv4) {
		return
	}
	addresses, problem := floatingAddresses(t)
	if problem.Reason != "" {
		text := phrase.Format("it has no IPv6 address, because there is %s", problem.Message)
		if len(addresses) == 0 {
			text = phrase.Format("it uses the nodes' addresses, because there is %s", problem.Message)
			addresses = summary.addresses
		}
		summary.problems = append(summary.problems, ingress.Problem{Reason: problem.Reason, Message: text})
	}
	summary.addresses = addresses // none while the first is about to be allocated
	for _, address := range addresses {
		summary.ownAddresses[address] = true
	}
}

// floatingAddresses returns the ingress's addresses up to the first family in which it has none.
func floatingAddresses(t floating.Table) (addresses []string, problem floating.Problem) {
	for _, r := range t.Pool.Serves(floating.Ingress.Requests()) {
		a := t.For(r).Address
		if !a.IsValid() {
			return addresses, t.Problem(r)
		}
		addresses = append(addresses, a.String())
	}
	return addresses, problem
}

// floatingAddressChanged reports whether a change of the address table concerns the Ingresses.
func floatingAddressChanged(change journal.Changed) bool {
	old, _ := floating.Decode(reconcile.Object(change.Old))
	updated, _ := floating.Decode(reconcile.Object(change.New))
	before, problemBefore := floatingAddresses(old)
	after, problemAfter := floatingAddresses(updated)
	return old.Pool.Has(clusternet.IPv4) != updated.Pool.Has(clusternet.IPv4) || !slices.Equal(before, after) || problemBefore != problemAfter
}
