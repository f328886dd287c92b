package rules

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// A container can run for minutes before it crashes. This file keeps that crash the root cause during the next
// attempt, whose failing probes, refused requests and long wait are only symptoms.

// retriesFailedStart reports whether c has failed before its pod became ready, and may be about to do so again.
func retriesFailedStart(v view.View, p *corev1.Pod, c *corev1.ContainerStatus) bool {
	if c.State.Running == nil || !hasFailed(v, p, c) || exitedDeliberately(v, p, c) {
		return false
	}
	// Without a probe of its own, c is Ready immediately. Another container's probe can still fail for it, as a proxy's does.
	probeFails := slices.ContainsFunc(v.Reason.Causes, func(r *messages.Reason) bool {
		return r.Code == catalog.ProbeFailed && r.Severity >= rule.Warning
	})
	if c.Ready && (hasReadinessProbe(p, c) || !probeFails) {
		return false
	}
	return isUnreadySince(p, judge.LastExit(c).StartedAt) && judge.MayExitAgain(c, v.Now)
}

func isUnreadySince(p *corev1.Pod, t metav1.Time) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionFalse && !c.LastTransitionTime.After(t.Time)
	})
}

func hasReadinessProbe(p *corev1.Pod, c *corev1.ContainerStatus) bool {
	return slices.ContainsFunc(slices.Concat(p.Spec.InitContainers, p.Spec.Containers), func(spec corev1.Container) bool {
		return spec.Name == c.Name && spec.ReadinessProbe != nil
	})
}

// aheadOfProbes reports the exit of a container as a cause that is at least as severe as its pod's failing probes.
func aheadOfProbes(v view.View, exit *messages.Reason) []rule.Finding {
	if exit.Severity < rule.Warning {
		why.Warn(exit)
	}
	found := rule.Causes(recentRestart, exit)
	for _, c := range v.Reason.Causes {
		if c.Code == catalog.ProbeFailed && c.Severity == rule.Error {
			why.SetState(exit, rule.Stuck, exit.Code)
			return rule.First(found)
		}
	}
	return found
}

// allBetweenCrashes reports whether each endpoint has a container that keeps crashing. Without a readiness probe, its
// pod gets requests before it listens.
func allBetweenCrashes(v view.View, endpoints []graph.Endpoint) bool {
	for _, e := range endpoints {
		crashes := func(c corev1.ContainerStatus) bool {
			return judge.KeepsRestarting(&c, v.Now) && hasFailed(v, e.Pod, &c) && !exitedDeliberately(v, e.Pod, &c)
		}
		if !slices.ContainsFunc(e.Pod.Status.ContainerStatuses, crashes) {
			return false
		}
	}
	return true
}
