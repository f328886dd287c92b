package rules

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// An idle workload "sleeps" without pods, and nodes hold new connections to its Services until it wakes. A marker on
// each such Service records the phase.

const sleepActor = "control/controllers/sleep"

var sleepResources = []string{"deployments.apps", "replicasets.apps", "statefulsets.apps", "services"}

// ScaleToZero returns the rules for sleeping workloads.
func ScaleToZero() []rule.Rule {
	return []rule.Rule{rule.For(rule.Answer, sleepState), rule.Cheap(rule.Find, unableToSleep), rule.Cheap(rule.Root, unableToHold)}
}

// sleepState corrects the object's own actor, which would report the missing pods of a sleeping workload as a problem.
func sleepState(v view.View, o api.Object) []rule.Finding {
	own, key := v.Reason, api.KeyOf(o)
	if !slices.Contains(sleepResources, key.Resource) {
		return nil
	}
	asleep := sleep.Asleep(o)
	if svc, ok := o.(*corev1.Service); ok { // a stuck Service has a problem besides its endpoints
		asleep = sleepingService(svc) && own.State != rule.Stuck
	}
	// An awake object gets the addition only if it is healthy and has an idle timeout.
	if !asleep && (sleep.After(o) == 0 || own.State != rule.Done) {
		return nil
	}
	answer, _ := v.Ask(v.Leader, sleepActor, key) // after an error, the first answer stands
	if answer == nil || asleep {
		return rule.Replace(own, answer)
	}
	return append(rule.Continue(own, "; it "), rule.Reclassify(own, answer)...)
}

// unableToHold finds that a node cannot hold connections. That is not a cause for the node's pods.
func unableToHold(_ view.View, n *corev1.Node) []rule.Finding {
	failure := sleep.ReportOf(n).Error
	if failure == "" {
		return nil
	}
	cause := why.Of("its agent", why.Warn(why.Stuck(catalog.CannotHoldConnections, "cannot hold connections: %s", failure)))
	return rule.Causes(rule.But(catalog.CannotHoldConnections, "no workload can scale to zero"), cause)
}

// unableToSleep selects a workload that seems unable to scale to zero. Its status does not show this.
func unableToSleep(v view.View, o api.Object) []rule.Finding {
	if !graph.IsReplicated(o) || graph.HasWorkload(o) || sleep.After(o) == 0 || sleep.Asleep(o) {
		return nil
	}
	brokenNode := view.Once(v, sleepActor, func() bool {
		return slices.ContainsFunc(view.AllOf[*corev1.Node](v.Public(), ""), func(n *corev1.Node) bool { return sleep.ReportOf(n).Error != "" })
	})
	// Any other obstacle removes the markers of its Services.
	isMarked := func(svc *corev1.Service) bool { return sleep.MarkerOf(svc).Phase != "" }
	return rule.ExamineIf(brokenNode || !slices.ContainsFunc(graph.Services(v.Public(), graph.PodOf(o)), isMarked))
}

func sleepingService(svc *corev1.Service) bool { return sleep.MarkerOf(svc).Phase == sleep.Sleeping }
