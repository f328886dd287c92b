package reasons

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/policyset"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

const notEnforced = "NetworkPolicyNotEnforced"

// NetworkPolicies returns the explainer of policies that Troupe does not enforce everywhere.
func NetworkPolicies() Explainer {
	return Explainer{
		refine: (*diagnosis).refineEnforcement,
		notes:  (*diagnosis).enforcementNotes,
		suspects: func(q *inquiry) func(api.Object) bool {
			failing := sync.OnceValue(func() bool { return len(findEnforcementGaps(q.snapshot).problems) > 0 })
			return func(o api.Object) bool {
				_, isPolicy := o.(*networkingv1.NetworkPolicy)
				return isPolicy && failing()
			}
		},
	}
}

// enforcementGaps are the nodes on which Troupe does not enforce NetworkPolicies.
type enforcementGaps struct {
	delegated []string          // the nodes that leave enforcement to another program
	problems  map[string]string // by node: why it cannot enforce them
}

func findEnforcementGaps(s *journal.State) enforcementGaps {
	gaps := enforcementGaps{problems: map[string]string{}}
	for _, r := range s.List("nodes", "") {
		if !r.Mentions(clusternet.Annotation) { // avoids decoding the Node
			continue
		}
		if node, ok := reconcile.Object(r).(*corev1.Node); ok {
			if delegated, problem := policyset.Enforcement(node); delegated {
				gaps.delegated = append(gaps.delegated, node.Name)
			} else if problem != "" {
				gaps.problems[node.Name] = problem
			}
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

// refineEnforcement makes a problem of a policy that selects pods on a node that cannot enforce it.
func (d *diagnosis) refineEnforcement(_ context.Context, r *messages.Reason, o api.Object) {
	policy, ok := o.(*networkingv1.NetworkPolicy)
	if !ok {
		return
	}
	problems := findEnforcementGaps(d.snapshot).problems
	var causes []*messages.Reason
	for _, node := range slices.Sorted(maps.Keys(problems)) {
		// A user who cannot list pods sees every failing node, so that the result does not reveal where pods run.
		if len(causes) < reconcile.Named && (!d.viewer.CanList("pods", policy.Namespace) || d.selectsPodOn(policy, node)) {
			causes = append(causes, why.Of("node "+node, why.Stuck(notEnforced, "cannot enforce NetworkPolicies: %s", problems[node])))
		}
	}
	addProblem(r, notEnforced, "it is not enforced on every node", causes...)
}

func (q *inquiry) selectsPodOn(policy *networkingv1.NetworkPolicy, node string) bool {
	return slices.ContainsFunc(reconcile.NonTerminalPods(q.snapshot, api.OnNode(node)), func(p *corev1.Pod) bool {
		return p.Namespace == policy.Namespace && !p.Spec.HostNetwork && selects(&policy.Spec.PodSelector, p.Labels)
	})
}

// enforcementNotes describes the limits of enforcement for a NetworkPolicy, or for a pod that one selects.
func (d *diagnosis) enforcementNotes(_ context.Context, o api.Object) (notes []*messages.Reason) {
	note := func(format string, args ...any) {
		notes = append(notes, why.Of("NetworkPolicy enforcement", why.Done("is limited: "+format, args...)))
	}
	switch o := o.(type) {
	case *networkingv1.NetworkPolicy:
		if nodes := findEnforcementGaps(d.snapshot).delegated; len(nodes) > 0 {
			note("%s", delegationText(nodes))
		}
	case *corev1.Pod:
		node, ok := d.object(nodeKey(o.Spec.NodeName)).(*corev1.Node)
		if !ok || !d.viewer.CanList(networkPolicies, o.Namespace) {
			return nil
		}
		ingress := d.isolationOf(o, networkingv1.PolicyTypeIngress)
		egress := d.isolationOf(o, networkingv1.PolicyTypeEgress)
		if len(ingress.policies) == 0 && len(egress.policies) == 0 {
			return nil
		}
		if delegated, problem := policyset.Enforcement(node); delegated {
			note("%s", delegationText([]string{node.Name}))
		} else if problem != "" {
			note("on node %s, %s", node.Name, problem)
		}
		if o.Annotations[netattach.Annotation] != "" && netattach.Enables(d.object(netattach.CRD)) {
			note("the traffic of the pod's additional interfaces is not filtered")
		}
	}
	return notes
}
