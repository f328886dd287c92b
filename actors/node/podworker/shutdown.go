package podworker

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// hostShutdown is the pod's part in a graceful node shutdown. A running pod with the restart policy
// Never fails, as with kubelet. Any other pod is suspended: it stays in the phase stopping with
// its sandbox, and the next agent starts its containers again. In both cases its external volumes are
// unmounted, because the pods that serve them may stop next.
type hostShutdown struct {
	deadline   time.Time // for the containers; zero: the host is not shutting down
	suspends   bool      // the pod is suspended rather than failed
	interrupts bool      // see [shutdown.StopPod.Interrupt]
	phase      shutdownPhase
}

// shutdownPhase is the pod's progress in a shutdown.
type shutdownPhase uint8

const (
	awaitingContainers shutdownPhase = iota
	unmountingExternal
	unmountedExternal
	reportedStopped
)

type (
	unmountExternal struct{} // unmount the external volumes, and keep the others
	reportStopped   struct{} // notify the parent that the pod no longer delays the shutdown
)

func (unmountExternal) effect() {}
func (reportStopped) effect()   {}

// unmountRetry is the worker's timer after unmountExternal has failed.
type unmountRetry struct{}

// shutdownFailure has kubelet's reason.
var shutdownFailure = pod.Failure{Reason: "Terminated", Message: shutdown.Message}

// limit caps the time at which containers are killed. They keep pod.MinGrace, even if
// withdrawing the pod from its Services has used up the time.
func (h hostShutdown) limit(killAt, now time.Time) time.Time {
	if h.deadline.IsZero() {
		return killAt
	}
	graceLeft := killAt.Sub(now)
	shutdownLeft := max(h.deadline.Sub(now), pod.MinGrace)
	return now.Add(min(graceLeft, shutdownLeft))
}

// suspended reports whether the pod is stopped only until the next boot.
func (s *state) suspended() bool { return s.shutdown.suspends && !s.deleted() }

// interrupted reports whether the pod is stopped only until "troupe up".
func (s *state) interrupted() bool { return s.shutdown.interrupts && !s.deleted() }

// shutDown withdraws the pod from its Services, and then stops its containers.
func (s *state) shutDown(m shutdown.StopPod, now time.Time) []effect {
	if s.phase == idle || !s.shutdown.deadline.IsZero() {
		return nil
	}
	s.shutdown.deadline = now.Add(m.Grace)
	switch {
	case s.phase == stopping && s.termination.phase == stoppingContainers:
		return s.stopContainers(s.termination.killAt, now) // which applies the deadline
	case s.phase >= finishing:
		// The containers have exited, or the pod is already being stopped or removed.
		return nil
	case m.Interrupt:
		s.shutdown.suspends, s.shutdown.interrupts = true, true
		s.setPhase(stopping)
		return append(s.reportStatus(now), s.stopContainers(s.shutdown.deadline, now)...)
	case s.pod.Spec.RestartPolicy == corev1.RestartPolicyNever && s.lastStatus.Phase == corev1.PodRunning:
		s.failure = shutdownFailure
	default:
		s.shutdown.suspends = true
	}
	s.setPhase(stopping)
	effects := append([]effect{recordEvent{corev1.EventTypeNormal, shutdown.Reason, shutdown.Message}}, s.reportStatus(now)...)
	return append(effects, s.withdraw()...)
}

// markShutdown makes the pod unready while its containers still run, which removes it from its
// Services. A pod that fails also gets the condition that a Job's podFailurePolicy matches.
func (s *state) markShutdown(status *corev1.PodStatus, now time.Time) {
	set := func(c corev1.PodCondition) {
		c.Message = shutdown.Message
		c.ObservedGeneration = s.pod.Generation
		c.LastTransitionTime = pod.Time(now)
		if _, old := podutil.GetPodCondition(s.lastStatus, c.Type); old != nil && old.Status == c.Status {
			c.LastTransitionTime = old.LastTransitionTime
		}
		if i, _ := podutil.GetPodCondition(status, c.Type); i >= 0 {
			status.Conditions[i] = c
		} else {
			status.Conditions = append(status.Conditions, c)
		}
	}
	fails := s.failure == shutdownFailure
	if s.shutdown.interrupts {
		set(corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, Reason: shutdown.InterruptedReason})
	} else if fails || s.shutdown.suspends {
		set(corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, Reason: shutdown.Reason})
	}
	if fails {
		set(corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonTerminationByKubelet})
	}
}

// advanceShutdown unmounts the external volumes once the containers have exited, and then reports the pod as stopped.
// A deleted pod must also be cleaned up, so that it can leave the API, and a final status waits for the release of devices.
func (s *state) advanceShutdown() []effect {
	if s.shutdown.deadline.IsZero() || s.shutdown.phase == reportedStopped {
		return nil
	}
	switch awaitsCleanup := s.deleted() || s.releasingDevices(); {
	case s.phase == cleanedUp, s.shutdown.phase == unmountedExternal && !awaitsCleanup:
		s.shutdown.phase = reportedStopped
		return []effect{reportStopped{}}
	case s.shutdown.phase == awaitingContainers && s.exitedForShutdown():
		s.shutdown.phase = unmountingExternal
		return []effect{unmountExternal{}}
	}
	return nil
}

func (s *state) exitedForShutdown() bool {
	if s.phase != stopping {
		return true // shutDown moves every pod with running containers to stopping
	}
	return s.termination.phase == stoppingContainers && s.allReports(func(r *pod.ContainerReport) bool { return r.Stopped })
}

// externalUnmounted retries a failed unmount until the agent exits. The parent enforces the deadline.
func (s *state) externalUnmounted(err error) []effect {
	if s.shutdown.phase != unmountingExternal {
		return nil
	}
	if err != nil {
		return []effect{wait{retryMin, unmountRetry{}}}
	}
	s.shutdown.phase = unmountedExternal
	return nil
}
