package nodes

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// pressures lists the conditions that keep new pods off a node.
var pressures = map[corev1.NodeConditionType]string{
	corev1.NodeMemoryPressure: "memory", corev1.NodeDiskPressure: "disk", corev1.NodePIDPressure: "process IDs",
}

// Explain implements [reconcile.Explainer]. It refers to the liveness actor for an unreachable node.
func (s *state) Explain(_ api.Key, _ time.Time) *messages.Reason {
	hub := s.hub.Snapshot()
	node := journal.MustLookup[*corev1.Node](hub, s.key)
	if node == nil {
		return nil
	}
	if r := reconcile.Leaving(hub, node); r != nil { // finalizers or dependents block its deletion
		return r
	}
	r := explainConditions(node)
	if r == nil {
		return why.Actor(why.Liveness, s.key)
	}
	return why.WithTimeouts(r, s.timeouts.Describe(node))
}

// explainConditions returns nil for a node that is unreachable.
func explainConditions(node *corev1.Node) *messages.Reason {
	ready := corev1.NodeCondition{Status: corev1.ConditionUnknown}
	var lowResources []string
	for _, c := range node.Status.Conditions {
		switch {
		case c.Type == corev1.NodeReady:
			ready = c
		case c.Status == corev1.ConditionTrue && pressures[c.Type] != "":
			lowResources = append(lowResources, pressures[c.Type])
		}
	}
	since := ready.LastTransitionTime.Time
	var unschedulableReasons []string
	if len(lowResources) > 0 {
		unschedulableReasons = append(unschedulableReasons, "it is low on "+strings.Join(lowResources, " and "))
	}
	if node.Spec.Unschedulable {
		unschedulableReasons = append(unschedulableReasons, fmt.Sprintf("it is cordoned (run \"troupe uncordon %s\" to undo that)", node.Name))
	}
	switch {
	case ready.Status == corev1.ConditionUnknown:
		return nil
	case ready.Status == corev1.ConditionFalse:
		r := why.Stuck(catalog.NodeNotReady, "is not ready: %s", ready.Message)
		if clusternet.AwaitsPlugin(node) {
			r = why.As(catalog.NoPodNetwork, r)
		}
		return why.Since(r, since, time.Time{})
	case witness.Is(node) && len(lowResources) > 0:
		return why.Stuck(catalog.NodePressure, "is a witness, and is low on %s", strings.Join(lowResources, " and "))
	case witness.Is(node):
		return why.Since(why.Done("is ready, and is a witness: it votes and stores the cluster state, including Secrets, but runs no pods and serves no ingress"), since, time.Time{})
	case len(unschedulableReasons) > 0:
		r := why.Stuck(catalog.NodePressure, "is ready, but accepts no new pods: %s", strings.Join(unschedulableReasons, ", "))
		if len(lowResources) == 0 { // an administrator intends this
			why.SetState(r, r.State, catalog.NodeCordoned)
		}
		return r
	}
	return why.Since(why.Done("is ready"), since, time.Time{})
}
