package rules

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

// NetworkPolicies returns the rules for policies that Troupe does not enforce everywhere.
func NetworkPolicies() []rule.Rule {
	return []rule.Rule{rule.Cheap(rule.Find, unenforcedPolicy), rule.For(rule.Context, limitedEnforcement)}
}

// enforcementGaps are the nodes on which Troupe does not enforce NetworkPolicies.
type enforcementGaps struct {
	delegated []string          // the nodes that leave enforcement to another program
	problems  map[string]string // by node: why it cannot enforce them
}

func findEnforcementGaps(s *journal.State) enforcementGaps {
	gaps := enforcementGaps{problems: map[string]string{}}
	for _, node := range NodesWithMode(s, func(clusternet.Node) bool { return true }) {
		if delegated, problem := policyset.Enforcement(node); delegated {
			gaps.delegated = append(gaps.delegated, node.Name)
		} else if problem != "" {
			gaps.problems[node.Name] = problem
		}
	}
	return gaps
}

// EnforcementWarnings returns the warnings for a client that writes a NetworkPolicy.
func EnforcementWarnings(s *journal.State) (warnings []string) {
	gaps := findEnforcementGaps(s)
	if len(gaps.delegated) > 0 {
		warnings = append(warnings, delegationText(gaps.delegated))
	}
	if nodes := slices.Sorted(maps.Keys(gaps.problems)); len(nodes) > 0 {
		warnings = append(warnings, fmt.Sprintf("NetworkPolicies cannot be enforced on %s, where running pods stay unfiltered and new pods that a policy selects do not start: %s",
			someNodes(nodes), gaps.problems[nodes[0]]))
	}
	return warnings
}

func delegationText(nodes []string) string {
	return fmt.Sprintf("Troupe does not enforce NetworkPolicies on %s (--network-policies=false): they have an effect there only if another program enforces them", someNodes(nodes))
}

// someNodes names the first few nodes.
func someNodes(nodes []string) string {
	switch more := len(nodes) - reconcile.Named; {
	case len(nodes) == 1:
		return "node " + nodes[0]
	case more > 0:
		return fmt.Sprintf("nodes %s and %d more", strings.Join(nodes[:reconcile.Named], ", "), more)
	}
	return "nodes " + strings.Join(nodes, ", ")
}

// unenforcedPolicy finds that a policy selects pods on a node that cannot enforce it.
func unenforcedPolicy(v view.View, policy *networkingv1.NetworkPolicy) []rule.Finding {
	problems := view.Once(v, "enforcement", func() enforcementGaps { return findEnforcementGaps(v.Snapshot()) }).problems
	isSelected := func(p *corev1.Pod) bool { return !p.Spec.HostNetwork && selects(&policy.Spec.PodSelector, p.Labels) }
	var causes []*messages.Reason
	for _, node := range slices.Sorted(maps.Keys(problems)) {
		if len(causes) == reconcile.Named {
			break
		}
		// A user who cannot list pods sees every failing node, so that the result does not reveal where pods run.
		if !v.Optional().NeedList("pods", policy.Namespace) || slices.ContainsFunc(podsOn(v, node, policy.Namespace), isSelected) {
			causes = append(causes, why.Of("node "+node, why.Stuck(catalog.NetworkPolicyNotEnforced, "cannot enforce NetworkPolicies: %s", problems[node])))
		}
	}
	return rule.Causes(rule.But(catalog.NetworkPolicyNotEnforced, "it is not enforced on every node"), causes...)
}

// limitedEnforcement describes the limits of enforcement for a NetworkPolicy, or for a pod that one selects.
func limitedEnforcement(v view.View, o api.Object) []rule.Finding {
	var notes []*messages.Reason
	note := func(format string, args ...any) {
		notes = append(notes, why.Of("NetworkPolicy enforcement", why.Done("is limited: "+format, args...)))
	}
	switch o := o.(type) {
	case *networkingv1.NetworkPolicy:
		if nodes := findEnforcementGaps(v.Snapshot()).delegated; len(nodes) > 0 {
			note("%s", delegationText(nodes))
		}
	case *corev1.Pod:
		node := view.Get[*corev1.Node](v.Public(), view.NodeKey(o.Spec.NodeName))
		if node == nil || !v.NeedList(networkPolicies, o.Namespace) {
			return nil
		}
		ingress := isolationOf(v, o, networkingv1.PolicyTypeIngress)
		egress := isolationOf(v, o, networkingv1.PolicyTypeEgress)
		if len(ingress.policies) == 0 && len(egress.policies) == 0 {
			return nil
		}
		if delegated, problem := policyset.Enforcement(node); delegated {
			note("%s", delegationText([]string{node.Name}))
		} else if problem != "" {
			note("on node %s, %s", node.Name, problem)
		}
		if o.Annotations[netattach.Annotation] != "" && netattach.Enables(v.Public().Object(netattach.CRD)) {
			note("the traffic of the pod's additional interfaces is not filtered")
		}
	}
	return rule.Notes(notes...)
}
