package scheduler

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

// A claim's selectors and constraints decide how long the search for its devices takes, and no other pod is scheduled
// meanwhile. Pauses keep one namespace from taking more than a tenth of the scheduler's time.

const (
	// batchClaimPods is the most pods with ResourceClaims that one Decide schedules.
	batchClaimPods = 8
	// slowSearch is the duration from which a search pauses the pods with ResourceClaims in its namespace, for
	// pauseFactor times as long.
	slowSearch  = 100 * time.Millisecond
	pauseFactor = 10
	// timeoutPause is the pause of a pod whose search has timed out. It is 30 times that of its namespace, so that
	// the other pods there get their turn even beside the replicas of such a pod.
	timeoutPause = 10 * time.Minute
)

// searchPauses holds the end of each pause, by the key of a pod or a namespace.
type searchPauses map[api.Key]time.Time

func namespaceKey(name string) api.Key { return api.Key{Resource: "namespaces", Name: name} }

// charge starts the pauses that the searches of a cycle have earned.
func (p searchPauses) charge(cycle *cycleState, now time.Time) {
	d := cycle.devices
	if d == nil {
		return
	}
	spent := d.allocator.Spent() + d.ifUnused.Spent() + d.ifUntainted.Spent()
	if spent < slowSearch {
		return
	}
	p[namespaceKey(cycle.pod.Namespace)] = now.Add(pauseFactor * spent)
	if d.timedOut {
		p[api.KeyOf(cycle.pod)] = now.Add(timeoutPause)
	}
}

// expire removes the pauses that are over, and reports whether there were any.
func (p searchPauses) expire(now time.Time) (expired bool) {
	for key, until := range p {
		if !until.After(now) {
			delete(p, key)
			expired = true
		}
	}
	return expired
}

func (p searchPauses) has(key api.Key) bool {
	_, paused := p[key]
	return paused
}

// next returns the time until a pause ends, or 0.
func (p searchPauses) next(now time.Time) (delay time.Duration) {
	for _, until := range p {
		delay = earliest(delay, until.Sub(now))
	}
	return delay
}

// earliest returns the shorter of two delays, of which 0 means none.
func earliest(a, b time.Duration) time.Duration {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// isPaused reports whether a pod must not search for devices now.
func (s *state) isPaused(pod *corev1.Pod) bool {
	return len(pod.Spec.ResourceClaims) > 0 && s.pauses.has(namespaceKey(pod.Namespace))
}

// expirePauses requeues the pods with ResourceClaims if a pause is over.
func (s *state) expirePauses(now time.Time) {
	if s.pauses.expire(now) {
		s.devicesChanged = true
	}
}
