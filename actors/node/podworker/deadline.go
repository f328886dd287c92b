package podworker

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// deadline returns when activeDeadlineSeconds expires, or zero for never.
func (s *state) deadline() time.Time {
	if s.pod.Spec.ActiveDeadlineSeconds == nil || s.lastStatus.StartTime == nil {
		return time.Time{}
	}
	limit := time.Duration(*s.pod.Spec.ActiveDeadlineSeconds) * time.Second
	// activeFor corrects the status's startTime, so that a wrong wall clock does not shorten the limit.
	start := s.activeFor.Start(limit)
	return start.Add(limit)
}

// armDeadline sets a timer if the deadline has changed.
func (s *state) armDeadline(now time.Time) []effect {
	if s.lastStatus.StartTime != nil {
		s.activeFor.Observe(s.lastStatus.StartTime.Time, now)
	}
	at := s.deadline()
	if at.Equal(s.armedDeadline) {
		return nil
	}
	s.armedDeadline = at
	if at.IsZero() {
		return nil
	}
	return []effect{wait{max(at.Sub(now), 0), expired{at}}}
}

// deadlineExpired fails and stops a pod that has exceeded activeDeadlineSeconds.
func (s *state) deadlineExpired(at, now time.Time) []effect {
	nothingRuns := s.phase == idle || s.phase == finishing || s.phase >= removing
	if !at.Equal(s.armedDeadline) || nothingRuns || s.deleted() || s.failure != (pod.Failure{}) {
		return nil
	}
	if timer := s.armDeadline(now); timer != nil { // the clock was corrected
		return timer
	}
	s.failure = pod.DeadlineExceeded
	effects := []effect{recordEvent{corev1.EventTypeNormal, s.failure.Reason, s.failure.Message}}
	if s.phase == stopping {
		return effects
	}
	return append(effects, s.beginTermination()...)
}
