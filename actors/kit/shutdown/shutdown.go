// Package shutdown defines the messages of a graceful node shutdown, which node/machine, node/pods
// and the pod workers exchange, and decides how the available time is divided among the pods
// (https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#graceful-node-shutdown).
package shutdown

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Reason is the reason of the Ready condition of a pod that its node is stopping for a shutdown.
const Reason = "NodeShutdown"

// Message is kubelet's text for such a pod.
const Message = "Pod was terminated in response to imminent node shutdown."

type (
	// Request tells node/machine and node/pods that the host is shutting down. The agent repeats
	// it until node/pods replies that it is done, so a restarted actor resumes the shutdown.
	Request struct {
		Left     time.Duration // until all pods must have stopped
		Critical time.Duration // the part of Left that is reserved for critical pods
	}

	// Progress is the reply of node/pods to a Request.
	Progress struct{ Done bool }

	// StopPod tells a pod worker to stop its pod within Grace. Repeating it changes nothing.
	StopPod struct{ Grace time.Duration }

	// PodStopped is a pod worker's message to its parent after StopPod: no container runs.
	PodStopped struct{}
)

// Affects reports whether the node has begun to stop p for a shutdown.
func Affects(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Reason == Reason })
}

// criticalPriority is that of the PriorityClass system-cluster-critical.
const criticalPriority = 2_000_000_000

// minStep is the shortest useful time for a step. If there are too many priorities for that,
// neighbouring priorities share a step.
const minStep = 5 * time.Second

// NextStep returns the highest priority of the pods that stop next, and their time. priorities are
// those of the running pods, and must not be empty. Each priority gets an equal share of the time
// that is left, so what one step does not use goes to the later ones.
func NextStep(priorities []int32, r Request) (upTo int32, grace time.Duration) {
	levels := slices.Compact(slices.Sorted(slices.Values(priorities))) // the distinct priorities, lowest first
	available := r.Left
	// While both regular and critical pods run, the regular ones stop first, without the reserved time.
	regular, _ := slices.BinarySearch(levels, criticalPriority)
	if regular > 0 && regular < len(levels) {
		levels = levels[:regular]
		available = r.Left - r.Critical
	}
	available = max(available, 0)
	steps := max(min(len(levels), int(available/minStep)), 1)
	// Split the levels evenly over the steps, rounding up, and return the first step.
	lastOfFirstStep := (len(levels) - 1) / steps
	return levels[lastOfFirstStep], available / time.Duration(steps)
}
