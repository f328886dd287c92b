package rollouts

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/trial"
)

// This file tells a bad template from a bad node.

const (
	// trialStartWait is how long a rollback waits for the rebalancer to start a trial. If none has started by then,
	// none is possible: the pod cannot move, no node has room, or trials are turned off or at their limit.
	trialStartWait = 5 * time.Second
	// confirmingExits on a second node show that a crash loop does not depend on the node.
	confirmingExits = 2
)

// blamesTemplate reports whether a crash loop of an updated pod on node fails the rollout now.
func (s *state) blamesTemplate(pass *reconcilePass, node string) bool {
	elsewhere := slices.DeleteFunc(slices.Clone(pass.updatedPods), func(pod *corev1.Pod) bool { return pod.Spec.NodeName == node })
	if slices.ContainsFunc(elsewhere, crashesRepeatedly) || pass.findTrial(trial.Failed) != nil {
		return true
	}
	worksElsewhere := slices.ContainsFunc(elsewhere, func(pod *corev1.Pod) bool { return trial.Works(pod, pass.now) })
	if worksElsewhere || pass.findTrial(trial.Running) != nil {
		return false
	}
	d, isDeployment := pass.Object.(*appsv1.Deployment)
	mayGetTrial := isDeployment && d.Spec.Strategy.RollingUpdate != nil && len(pass.hub.List("nodes", "")) > 1
	if !mayGetTrial {
		return true
	}
	if s.awaitsTrialSince.IsZero() {
		s.awaitsTrialSince = pass.now
	}
	return !pass.requeueIfBefore(s.awaitsTrialSince.Add(trialStartWait))
}

func crashesRepeatedly(pod *corev1.Pod) bool {
	return slices.ContainsFunc(trial.Statuses(pod), func(c corev1.ContainerStatus) bool {
		exits := trial.ExitsOf(pod, c)
		return exits.Crashing && exits.Count >= confirmingExits
	})
}

// trialExcusesStall reports whether a trial is still running, or has shown that the node of all unready pods is at fault.
func (w *workload) trialExcusesStall() bool {
	if w.findTrial(trial.Running) != nil {
		return true
	}
	moved := w.findTrial(trial.Succeeded)
	return moved != nil && !slices.ContainsFunc(w.updatedPods, func(pod *corev1.Pod) bool {
		return !isReady(pod) && pod.Spec.NodeName != moved.From
	})
}

// findTrial returns a trial of the current template with the given outcome, or nil.
func (w *workload) findTrial(outcome trial.Outcome) *trial.Record {
	for _, pod := range w.updatedPods {
		if r := trial.Of(pod); r != nil && r.Outcome == outcome {
			return r
		}
	}
	return nil
}
