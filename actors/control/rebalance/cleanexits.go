package rebalance

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/trial"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// This file recognizes useful work, such as that of a CI runner, which exits with code 0 after each job. Many apps
// also exit with code 0 when their node stops them after a failed probe, and only an Event tells the two apart.

// killingEvent is the reason of the Event that a node writes before it stops a container.
const killingEvent = "Killing"

// recordStop notes the time of a Killing Event, unless its pod is being deleted. stored can be nil.
func (h failureHistory) recordStop(hub *journal.Hub, stored *journal.Record) {
	if stored == nil || stored.Key.Resource != "events" || !stored.Mentions(killingEvent) {
		return
	}
	e := journal.DecodeOrSkip[*corev1.Event](stored)
	if e == nil || e.Reason != killingEvent {
		return
	}
	about := e.InvolvedObject
	pod := activePod(hub, e.Namespace, about.Name)
	if pod == nil || pod.UID != about.UID {
		return
	}
	key := api.KeyOf(pod)
	if h.lastStops[key] == nil {
		h.lastStops[key] = map[string]time.Time{}
	}
	if at := e.LastTimestamp.Time; at.After(h.lastStops[key][about.FieldPath]) {
		h.lastStops[key][about.FieldPath] = at
	}
}

// exitedCleanly reports whether the last run of c has ended by itself with code 0. Both of the times that it
// compares are by the clock of the pod's node.
func (h failureHistory) exitedCleanly(pod *corev1.Pod, c corev1.ContainerStatus) bool {
	last := trial.ExitsOf(pod, c).Last
	if last == nil || last.ExitCode != 0 {
		return false
	}
	return !slices.ContainsFunc(fieldPathsOf(c), func(path string) bool {
		at, stopped := h.lastStops[api.KeyOf(pod)][path]
		return stopped && !at.Before(last.StartedAt.Time)
	})
}

// completesRuns reports whether the last run of c was clean, and its next start has not failed.
func (h failureHistory) completesRuns(pod *corev1.Pod, c corev1.ContainerStatus) bool {
	return h.exitedCleanly(pod, c) && h.containerFailure(pod, c).count == 0
}

// completesJobs reports whether some of pod's app containers exit cleanly after each run, and the others are ready.
func (h failureHistory) completesJobs(pod *corev1.Pod) (completes bool) {
	for _, c := range pod.Status.ContainerStatuses {
		if h.completesRuns(pod, c) {
			completes = true
		} else if !c.Ready {
			return false
		}
	}
	return completes
}

// mayDoUsefulWork reports whether one of pod's app containers runs, or can run despite the failure f. The crashes of
// a sidecar say nothing about an app that is between two jobs, is pulling its image, or has crashed once.
func (h failureHistory) mayDoUsefulWork(pod *corev1.Pod, f failure) bool {
	return slices.ContainsFunc(pod.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool {
		keepsFailing := h.containerFailure(pod, c).count >= trial.MaxFailures || f.blocks(pod, c)
		return c.State.Running != nil || !keepsFailing
	})
}

// blocks reports whether f keeps the app container c from starting.
func (f failure) blocks(pod *corev1.Pod, c corev1.ContainerStatus) bool {
	for _, init := range pod.Spec.InitContainers {
		if init.Name == f.container {
			awaitsInit := c.State.Waiting != nil && c.State.Waiting.Reason == "PodInitializing"
			isSidecar := ptr.Deref(init.RestartPolicy, "") == corev1.ContainerRestartPolicyAlways
			return awaitsInit || !isSidecar
		}
	}
	return f.container == "" // the sandbox
}
