package rules

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// replacementTrials notes what happened on each node in the running and recent trials of o's pods, and why one
// could not start.
func replacementTrials(v view.View, o api.Object) (found []rule.Finding) {
	v = v.Optional()
	key := api.KeyOf(o)
	isPod := key.Resource == "pods"
	pods := graph.Pods(v, o)
	skipped := skippedTrial(v, pods)
	if isPod { // during a trial, only the replacement has the record
		if owner := v.Object(graph.TopOwner(v, key)); owner != nil {
			pods = append(pods, graph.Pods(v, owner)...)
		}
	}
	noted := map[string]bool{}
	for _, pod := range pods {
		r := trial.Of(pod)
		if r == nil || pod.DeletionTimestamp != nil {
			continue
		}
		outdated := r.Outcome != trial.Running && v.Now.Sub(r.Started) >= trial.Interval
		aboutOthers := isPod && key.Name != r.Pod && key.Name != r.Replacement
		if outdated || aboutOthers || noted[r.Replacement] {
			continue
		}
		noted[r.Replacement] = true
		found = append(found, rule.Notes(why.Of("trial", why.Done("%s", r.Describe())))...)
	}
	return first(reconcile.Named, append(found, skipped...))
}

// skippedTrial notes why the first of pods that still needs a trial has got none.
func skippedTrial(v view.View, pods []*corev1.Pod) []rule.Finding {
	for _, pod := range pods {
		if pod.DeletionTimestamp != nil || trial.Works(pod, v.Now) {
			continue
		}
		events := v.Events(pod) // newest first
		latest := slices.IndexFunc(events, func(e *corev1.Event) bool { return e.Reason == "TrialSkipped" || e.Reason == "TrialStarted" })
		if latest >= 0 && events[latest].Reason == "TrialSkipped" {
			return rule.Notes(why.Of("trial", why.Done("of a replacement cannot start: %s", view.EventText(events[latest]))))
		}
	}
	return nil
}
