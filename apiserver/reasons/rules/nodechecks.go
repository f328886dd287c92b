package rules

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// NodeChecks returns the rules for the failures that the leader's checks have recorded in a Node.
func NodeChecks() []rule.Rule {
	return []rule.Rule{rule.Cheap(rule.Find, ifReady(failedChecks))}
}

func failedChecks(_ view.View, n *corev1.Node) (found []rule.Finding) {
	if cause := nodecheck.TestContainer.Cause(n); cause != "" {
		r := why.Stuck(catalog.TestContainerFailed, "cannot start: %s; %s", cause, effectOf(nodecheck.TestContainer, n))
		summary := rule.But(catalog.TestContainerFailed, "it cannot start containers")
		found = append(found, rule.Causes(summary, why.Of("Troupe's test container", r))...)
	}
	if cause := nodecheck.PodNetwork.Cause(n); cause != "" {
		r := why.Stuck(catalog.PodNetworkUnreachable, "is cut off: %s; %s", cause, effectOf(nodecheck.PodNetwork, n))
		summary := rule.But(catalog.PodNetworkUnreachable, "no other node reaches its pods")
		found = append(found, rule.Causes(summary, why.Of("its pod network", r))...)
	}
	return found
}

func effectOf(check nodecheck.Check, n *corev1.Node) string {
	if !check.HasTainted(n) {
		return "the node is not tainted, because no other node accepts new pods"
	}
	effect := "the taint " + string(check) + " keeps new pods away until that is repaired"
	if check == nodecheck.PodNetwork {
		effect += ", except hostNetwork pods and pods that are tied to this node"
	}
	return effect
}
