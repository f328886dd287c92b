package usage

import (
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	cpuPeriod      = 100 * time.Millisecond // the CFS quota period
	minWindow      = 20 * time.Second       // over which throttling and thrashing are measured
	throttledShare = 0.5                    // the share of throttled periods from which a container counts as throttled
)

// LimitState records how a container has been reaching its limits.
type LimitState struct {
	container.Usage // the latest sample

	windowStart time.Time
	atStart     container.Limits // the cgroup's counters at windowStart

	throttled                      float64   // the share of the last window's periods
	throttledSince, thrashingSince time.Time // zero unless the condition held in the last window
	lastOOMKill, lastFailedFork    time.Time // when a sample last showed the counter growing
}

// limitStates is immutable.
type limitStates map[containerKey]LimitState

func (states limitStates) add(samples []container.Usage) limitStates {
	next := make(limitStates, len(samples))
	for _, u := range samples {
		next[keyOf(u)] = states[keyOf(u)].add(u)
	}
	return next
}

// reached returns the containers that are at one of their limits.
func (states limitStates) reached() (all []LimitState) {
	for _, s := range states {
		// The argument of slowdowns affects only the severity of its results.
		if len(s.failures()) > 0 || len(s.slowdowns(time.Time{})) > 0 {
			all = append(all, s)
		}
	}
	return all
}

// add returns the state after the sample u. It detects problems from the growth of the cgroup's counters.
func (s LimitState) add(u container.Usage) LimitState {
	switch {
	case s.ContainerID == u.ContainerID && !s.At.IsZero() && !u.At.Before(s.At): // the same container: compare with its previous sample
	case u.At.Sub(u.StartedAt) < 2*idleEvery: // a new container, whose counters were 0 a moment ago
		forks := s.Limits.FailedForks // kept, because this counter can be the pod's, which outlives the container
		s = LimitState{windowStart: u.StartedAt}
		s.Limits.FailedForks = forks
	default: // the first sample of an older container is only a baseline, because its counts can be of any age
		return LimitState{Usage: u, windowStart: u.At, atStart: u.Limits}
	}
	if u.Limits.OOMKills > s.Limits.OOMKills {
		s.lastOOMKill = u.At
	}
	if u.Limits.FailedForks > s.Limits.FailedForks {
		s.lastFailedFork = u.At
	}
	s.Usage = u
	if window := u.At.Sub(s.windowStart); window >= minWindow {
		throttledPeriods := float64(u.Limits.ThrottledPeriods - s.atStart.ThrottledPeriods)
		allPeriods := float64(window / cpuPeriod)
		s.throttled = min(throttledPeriods/allPeriods, 1)
		// A container is thrashing if it rereads as many evicted bytes per minute as its memory limit.
		rereadPerMinute := float64(u.Limits.Refaulted-s.atStart.Refaulted) / window.Minutes()
		s.throttledSince = s.conditionSince(s.throttledSince, s.throttled >= throttledShare)
		s.thrashingSince = s.conditionSince(s.thrashingSince, u.Limits.Memory > 0 && rereadPerMinute >= float64(u.Limits.Memory))
		s.windowStart, s.atStart = u.At, u.Limits
	}
	return s
}

// conditionSince returns since when a condition has held, given whether it holds in the current window.
func (s LimitState) conditionSince(since time.Time, holds bool) time.Time {
	switch {
	case !holds:
		return time.Time{}
	case since.IsZero():
		return s.windowStart
	}
	return since
}
