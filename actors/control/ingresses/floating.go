package ingresses

import (
	"cmp"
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
		if len(addresses) == 0 {
			addresses = summary.addresses
		}
		summary.problems = append(summary.problems, ingress.Problem{Reason: problem.Reason, Message: problem.Message})
	}
	summary.addresses = addresses // none while the first is about to be allocated
	for _, address := range addresses {
		summary.ownAddresses[address] = true
	}
}

// floatingAddresses returns the ingress's addresses up to the first family in which it has none, and the first problem.
func floatingAddresses(t floating.Table) (addresses []string, problem floating.Problem) {
	for _, r := range t.Pool.Serves(t.Ingress.Requests()) {
		problem = cmp.Or(problem, addressProblem(t, r))
		a := t.For(r).Address
		if !a.IsValid() {
			break
		}
		addresses = append(addresses, a.String())
	}
	return addresses, problem
}

// addressProblem words the problem of the ingress's request, if it has one, for an Ingress.
func addressProblem(t floating.Table, r floating.Request) floating.Problem {
	p := t.Problem(r)
	switch {
	case p.Reason == "":
	case r.Address != "":
		p.Message = phrase.Format("it lacks the address chosen on the namespace kube-system: %s", p.Message)
	case r.Family == clusternet.IPv6:
		p.Message = phrase.Format("it has no IPv6 address, because there is %s", p.Message)
	default:
		p.Message = phrase.Format("it uses the nodes' addresses, because there is %s", p.Message)
	}
	return p
}

// floatingAddressChanged reports whether a change of the address table concerns the Ingresses.
func floatingAddressChanged(change journal.Changed) bool {
	old, _ := floating.Decode(reconcile.Object(change.Old))
	updated, _ := floating.Decode(reconcile.Object(change.New))
	before, problemBefore := floatingAddresses(old)
	after, problemAfter := floatingAddresses(updated)
	return old.Pool.Has(clusternet.IPv4) != updated.Pool.Has(clusternet.IPv4) || !slices.Equal(before, after) || problemBefore != problemAfter
}
