package podworker

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
)

// A pod is flapping if it has lost its readiness flapCount times within flapWindow. `troupe why` reports that.
const (
	flapCount  = 3
	flapWindow = 10 * time.Minute
)

// flaps records when a pod lost its readiness since the last restart of a container.
type flaps struct {
	ready    bool
	restarts int32
	losses   [flapCount]time.Time // oldest first
}

func (f *flaps) observe(status *corev1.PodStatus, now time.Time) {
	if status == nil {
		return
	}
	ready := podutil.IsPodReadyConditionTrue(*status)
	restarts := int32(0)
	for i := range status.ContainerStatuses {
		restarts += status.ContainerStatuses[i].RestartCount
	}
	if restarts != f.restarts {
		*f = flaps{restarts: restarts}
	}
	if f.ready && !ready {
		copy(f.losses[:], f.losses[1:])
		f.losses[flapCount-1] = now
	}
	f.ready = ready
}

// isFlapping reports whether even the oldest of the last flapCount losses is within flapWindow.
func (f *flaps) isFlapping(now time.Time) bool { return now.Sub(f.losses[0]) < flapWindow }
