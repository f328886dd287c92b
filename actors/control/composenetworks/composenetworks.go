// Package composenetworks keeps the NetworkPolicies of Compose projects open to exactly the namespaces that share
// their networks. It is a Decider in the control loop of package reconcile.
package composenetworks

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/composenet"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// New returns the controller's Decider factory.
func New(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return decider{hub} }
}

type decider struct{ hub *journal.Hub }

// Decide implements [reconcile.Decider].
func (d decider) Decide(time.Time) (decision reconcile.Decision) {
	state := d.hub.Snapshot()
	for _, updated := range Read(state).Outdated() {
		stored := journal.MustGet[*networkingv1.NetworkPolicy](state, updated.Namespace, updated.Name)
		updated.Generation++
		decision.Changes = append(decision.Changes, command.Replace(stored, updated))
	}
	return decision
}

// Read returns the Compose networks in state.
func Read(state *journal.State) *composenet.Networks {
	var records []*journal.Record
	for _, record := range state.List(api.NetworkPolicies, "") {
		if record.Mentions(composenet.LabelPrefix) {
			records = append(records, record)
		}
	}
	getNamespace := func(name string) *corev1.Namespace { return journal.GetOrSkip[*corev1.Namespace](state, "", name) }
	return composenet.Read(journal.DecodeAllOrSkip[*networkingv1.NetworkPolicy](records), getNamespace)
}
