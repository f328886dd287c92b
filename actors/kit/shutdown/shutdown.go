// Package shutdown defines the messages of a graceful node shutdown, which node/machine, node/pods, node/volumes
// and the pod workers exchange, and decides how the available time is divided among the pods
// (https://kubernetes.io/docs/concepts/cluster-administration/node-shutdown/#graceful-node-shutdown).
package shutdown

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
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
		// Grace, unless it is zero, is the time that each priority's containers get, as in "troupe down". It
		// replaces their share of Left, and their own grace periods.
		Grace time.Duration
		// Finished tells node/machine that all pods have stopped.
		Finished bool
	}

	// Progress is the reply of node/pods to a Request.
	Progress struct {
		Done     bool
		StepLeft time.Duration // until the end of the current step
	}

	// StopPod tells a pod worker to stop its pod within Grace. Repeating it changes nothing.
	StopPod struct {
		Grace time.Duration
		// Interrupt is for "troupe down". The containers get all of Grace and run no preStop hook, and their exits
		// are not reported, so that the pod neither finishes nor is evicted.
		Interrupt bool
	}

	// PodStopped is a pod worker's message to its parent after StopPod: no container runs, and the pod's external
	// volumes are unmounted.
	PodStopped struct{}

	// Unmount tells node/volumes to unmount a stopped pod's external volumes, and to keep its other volumes.
	Unmount struct{ UID types.UID }

	// Unmounted is the reply to Unmount.
	Unmounted struct{ Err error }

	// AwaitVolumes asks node/volumes to reply when the external volumes that no pod uses are unstaged. If that takes
	// longer than Timeout, it flushes the node's external volumes instead.
	AwaitVolumes struct {
		Timeout time.Duration
		Report  bool // wait instead until the Node's status.volumesInUse is up to date
	}

	// VolumesAwaited is the reply to AwaitVolumes.
	VolumesAwaited struct {
		Users []types.UID // the pods that still have external volumes
		Err   error
	}
)

// InterruptedReason takes the place of [Reason] for a pod that "troupe down" stops. The control plane does not evict
// a pod for it, and the statuses of the containers stay as they were.
const InterruptedReason = "NodeStopped"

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
