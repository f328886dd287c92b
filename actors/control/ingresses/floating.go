package ingresses

import (
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// useFloatingAddress replaces the nodes' addresses with the ingress's floating address, if the
// cluster has a pool. The nodes' addresses remain if the pool is exhausted.
func (sum *nodeSummary) useFloatingAddress(t floating.Table) {
	if !t.Active() {
		return
	}
	switch address, problem := floatingAddress(t); {
	case problem.Reason != "":
		sum.problems = append(sum.problems, ingress.Problem{Reason: problem.Reason, Message: phrase.Format("it uses the nodes' addresses, because there is %s", problem.Message)})
	case address == "": // it is about to be allocated
		sum.addresses = nil
	default:
		sum.addresses, sum.known[address] = []string{address}, true
	}
}

func floatingAddress(t floating.Table) (address string, problem floating.Problem) {
	if a := t.AddressOf(floating.Ingress); a.IsValid() {
		return a.String(), problem
	}
	return "", t.Problem(floating.Request{Owner: floating.Ingress})
}

// floatingAddressChanged reports whether a change of the address table concerns the Ingresses.
func floatingAddressChanged(change journal.Changed) bool {
	was, _ := floating.Decode(reconcile.Object(change.Old))
	is, _ := floating.Decode(reconcile.Object(change.New))
	before, problemBefore := floatingAddress(was)
	after, problemAfter := floatingAddress(is)
	return before != after || problemBefore != problemAfter
}
