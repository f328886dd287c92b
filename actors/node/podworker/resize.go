package podworker

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/kubelet/events"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// resize tracks an in-place resize of CPU and memory. The pod's cgroup first grows to the larger of the old
// and new limits, then the containers are resized, and then the cgroup shrinks to the new limits. A
// container's limit therefore never exceeds the pod's.
type resize struct {
	generation     int64        // the pod generation being applied; 0 if no resize is in progress
	pending        *pod.Pending // a resize that the node has deferred or found infeasible
	updatingCgroup bool         // a cgroup update is in flight, and containers wait for it
	updateDeferred bool         // the container workers have not been sent the current pod
	backingOff     bool         // a cgroup update has failed, and the next waits for its timer
	failures       int          // consecutive failed cgroup updates
	lastErr        string       // of the cgroup update
	reportedErr    string       // the last error reported in an Event
}

// resume detects from the pod's status a resize that was in progress before a restart.
func (r *resize) resume(p *corev1.Pod) {
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodResizeInProgress {
			r.generation = max(c.ObservedGeneration, 1) // 0 would mean that no resize is in progress
		}
	}
	for _, s := range slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses) {
		part := pod.PartOf(p, s.Name)
		if part.Container != nil && s.Resources != nil && !equality.Semantic.DeepEqual(*s.Resources, part.Resources) {
			r.generation = max(p.Generation, 1)
		}
	}
}

// updateAllocation starts a resize if the pod's allocated resources have changed, and emits the resize Events.
func (s *state) updateAllocation(before *corev1.Pod, pending *pod.Pending) []effect {
	if s.phase >= finishing {
		return nil
	}
	var effects []effect
	if was := s.resize.pending; pending != nil && (was == nil || was.Reason != pending.Reason || was.Generation != pending.Generation) {
		reason := events.ResizeDeferred
		if pending.Reason == corev1.PodReasonInfeasible {
			reason = events.ResizeInfeasible
		}
		effects = append(effects, recordEvent{corev1.EventTypeWarning, reason, events.PodResizePendingMsg(klog.Background(), s.pod, pending.Reason, pending.Message, pending.Generation)})
	}
	s.resize.pending = pending
	if pod.WithResources(s.pod, &before.Spec) == s.pod { // the same pointer means that the resources are unchanged
		return effects
	}
	s.resize.generation = max(s.pod.Generation, 1)
	s.resize.backingOff = false
	s.resize.lastErr = ""
	s.resize.reportedErr = ""
	return append(effects, recordEvent{corev1.EventTypeNormal, events.ResizeStarted, events.PodResizeStartedMsg(klog.Background(), s.pod, s.pod.Generation)})
}

// syncPodCgroup updates the pod's cgroup if the current step of a resize requires it. This also covers a
// sandbox that was being created when the pod changed.
func (s *state) syncPodCgroup() []effect {
	inactive := s.phase != preparing && s.phase != active
	mustWait := s.resize.updatingCgroup || s.resize.backingOff || s.sandbox.phase != ready
	resizing := s.resize.generation != 0
	if !resizing || mustWait || inactive {
		return nil
	}
	want := pod.Limits(s.pod, s.machine)
	has := s.sandbox.observed.Resources
	if !s.containersResized() {
		want = want.Wider(has)
	}
	if equality.Semantic.DeepEqual(want, has) {
		return nil
	}
	s.resize.updatingCgroup = true
	return []effect{updateCgroup{want}}
}

// containersResized reports whether every running container has its allocated resources.
func (s *state) containersResized() bool {
	if s.resize.updateDeferred {
		return false
	}
	for _, part := range pod.Parts(s.pod) {
		c := s.children[part.Name]
		if c == nil || c.phase == notSpawned || part.Role == pod.Ephemeral {
			continue
		}
		// A Grant is the resources that a container actually has.
		if c.report == nil || c.report.Grant != nil && !c.report.Grant.Equal(pod.GrantOf(s.pod, part.Container)) {
			return false
		}
	}
	return true
}

// podCgroupUpdated handles the result of a cgroup update.
func (s *state) podCgroupUpdated(m cgroupUpdated, now time.Time) []effect {
	s.resize.updatingCgroup = false
	if s.phase != preparing && s.phase != active || s.sandbox.phase != ready {
		return s.sendDeferredUpdate() // the next sandbox is created with the new limits
	}
	if m.err != nil {
		s.resize.lastErr = m.err.Error()
		s.resize.backingOff = true
		s.resize.failures++
		effects := []effect{wait{backoff.Delay(s.resize.failures, retryMin, retryMax), cgroupRetry{}}}
		effects = append(effects, s.reportResizeError()...)
		effects = append(effects, s.startEligible()...) // a container's turn may have come during the update
		return append(effects, s.reportStatus(now)...)
	}
	last := *s.sandbox.observed
	last.Resources = m.applied
	s.sandbox.observed = &last
	return s.continueResize(now)
}

// continueResize takes the steps that were waiting for the pod's cgroup.
func (s *state) continueResize(now time.Time) []effect {
	s.resize.lastErr, s.resize.failures = "", 0
	effects := s.syncPodCgroup() // the pod may have changed again
	if s.resize.updatingCgroup {
		return effects
	}
	effects = append(effects, s.sendDeferredUpdate()...)
	effects = append(effects, s.startEligible()...)
	effects = append(effects, s.advanceResize()...)
	return append(effects, s.reportStatus(now)...)
}

// sendDeferredUpdate sends the container workers a pod update that was waiting for the cgroup.
func (s *state) sendDeferredUpdate() []effect {
	if !s.resize.updateDeferred {
		return nil
	}
	s.resize.updateDeferred = false
	return s.broadcast(pod.Revise{Pod: s.pod, Sources: s.containerSources()})
}

func (s *state) retryPodCgroup(now time.Time) []effect {
	if !s.resize.backingOff {
		return nil
	}
	s.resize.backingOff = false
	effects := s.syncPodCgroup()
	if s.resize.updatingCgroup { // syncPodCgroup started an update; podCgroupUpdated continues
		return effects
	}
	if s.phase >= finishing {
		return nil
	}
	return s.continueResize(now) // this step needs no update any more, as in a new sandbox
}

// advanceResize takes the next step, and completes the resize once the cgroup and all containers are updated.
func (s *state) advanceResize() []effect {
	if s.phase != preparing && s.phase != active {
		return nil
	}
	effects := append(s.reportResizeError(), s.syncPodCgroup()...)
	if s.resize.generation == 0 || s.resize.updatingCgroup || s.resize.lastErr != "" || !s.containersResized() {
		return effects
	}
	text := events.PodResizeCompletedMsg(klog.Background(), s.pod, s.resize.generation)
	s.resize.generation, s.resize.reportedErr = 0, ""
	return append(effects, recordEvent{corev1.EventTypeNormal, events.ResizeCompleted, text})
}

// resizeError returns why the allocated resources could not be applied, or "".
func (s *state) resizeError() string {
	if s.resize.lastErr != "" {
		return s.resize.lastErr
	}
	for _, name := range s.containerNames {
		if r := s.children[name].report; r != nil && r.Hitch != "" { // Hitch is the container's resize error
			return r.Hitch
		}
	}
	return ""
}

// reportResizeError emits an Event if the error has changed.
func (s *state) reportResizeError() []effect {
	text := s.resizeError()
	if s.resize.generation == 0 || text == "" || text == s.resize.reportedErr {
		return nil
	}
	s.resize.reportedErr = text
	return []effect{recordEvent{corev1.EventTypeWarning, events.ResizeError, events.PodResizeErrorMsg(klog.Background(), s.pod, s.resize.generation, text)}}
}

// resizeConditions returns the PodResizePending and PodResizeInProgress conditions that apply.
func (s *state) resizeConditions() (all []corev1.PodCondition) {
	if s.phase >= finishing {
		return nil
	}
	if p := s.resize.pending; p != nil {
		all = append(all, corev1.PodCondition{Type: corev1.PodResizePending, Reason: p.Reason, Message: p.Message, ObservedGeneration: p.Generation})
	}
	if s.resize.generation > 0 {
		c := corev1.PodCondition{Type: corev1.PodResizeInProgress, ObservedGeneration: s.resize.generation}
		if text := s.resizeError(); text != "" {
			c.Reason, c.Message = corev1.PodReasonError, text
		}
		all = append(all, c)
	}
	return all
}

type (
	updateCgroup  struct{ resources container.Resources } // the effect that updates the pod's cgroup
	cgroupUpdated struct {                                // its result
		applied container.Resources
		err     error
	}
	cgroupRetry struct{}
)

func (updateCgroup) effect() {}
