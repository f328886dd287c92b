package pods

import (
	"math"
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/component-helpers/scheduling/corev1"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
)

const (
	// A step keeps time for unmounting: up to sharedUnmountTime of its share of the node's limit, or
	// fixedUnmountTime after a fixed grace period.
	sharedUnmountTime = 5 * time.Second
	fixedUnmountTime  = 15 * time.Second
)

// shutdownStep describes the pods that stop together, and their time.
type shutdownStep struct {
	maxPriority int32
	end         time.Time
	unmountTime time.Duration // pods with external volumes are killed this long before end
	fixedGrace  bool          // every pod gets [shutdown.Request.Grace], whatever its own grace period
}

// nextStep plans the step for the lowest priorities in left, which must not be empty.
func (h *hostShutdown) nextStep(left []*entry, r shutdown.Request, now time.Time) shutdownStep {
	var priorities []int32
	for _, e := range left {
		priorities = append(priorities, shutdownPriority(e.pod))
	}
	if r.Grace > 0 {
		return shutdownStep{maxPriority: slices.Min(priorities), end: now.Add(r.Grace + fixedUnmountTime), unmountTime: fixedUnmountTime, fixedGrace: true}
	}
	planned, share := shutdown.NextStep(priorities, r)
	// Priorities stop together if time is short. Split such a step after the first pod with external volumes.
	upTo := planned
	for _, e := range left {
		if h.hasExternalVolumes(e) && r.Left > 0 {
			upTo = min(upTo, shutdownPriority(e.pod))
		}
	}
	if upTo < planned {
		share /= 2
	}
	return shutdownStep{maxPriority: upTo, end: now.Add(share), unmountTime: unmountTime(share)}
}

// unmountTime returns the part of available that is kept for unmounting.
func unmountTime(available time.Duration) time.Duration { return min(sharedUnmountTime, available/4) }

// shutdownPriority is p's priority, except that a CSI or DRA driver always stops last, because no volume or device can
// be released without it. A driver is recognized by its mount of the directory in which it registers.
func shutdownPriority(p *corev1.Pod) int32 {
	for _, v := range p.Spec.Volumes {
		if v.HostPath != nil && path.Base(v.HostPath.Path) == "plugins_registry" {
			return math.MaxInt32
		}
	}
	return schedulingv1.PodPriority(p)
}
