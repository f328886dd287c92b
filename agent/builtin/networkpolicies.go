package builtin

import (
	networkingv1 "k8s.io/api/networking/v1"
	kadmission "k8s.io/apiserver/pkg/admission"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/composenetworks"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// NetworkPolicies declares the reports about nodes that do not enforce NetworkPolicies, and the controller of
// Compose networks. The actor that enforces policies is part of the core, because every pod waits for it.
func NetworkPolicies() agent.Feature {
	return agent.Feature{
		NodeAnnotations: []string{policyset.ProblemAnnotation},
		Rules:           rules.NetworkPolicies(),
		Control: func(d actors.ControlDeps) []supervise.Node {
			return []supervise.Node{supervise.Leaf("composenetworks", "connects the Compose projects that share a network",
				reconcile.New(d.Reconciler(), composenetworks.New(d.Journal.Hub()), api.NetworkPolicies))}
		},
		Admission: func(hub *journal.Hub) apiserver.Admission {
			return apiserver.Admission{Validate: func(_ kadmission.Attributes, o api.Object, found *apiserver.Findings) error {
				if _, ok := o.(*networkingv1.NetworkPolicy); ok {
					found.Warnings = append(found.Warnings, rules.EnforcementWarnings(hub.Snapshot())...)
				}
				return nil
			}}
		},
	}
}
