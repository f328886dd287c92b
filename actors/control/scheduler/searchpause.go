package scheduler

import (
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

// A claim's selectors and constraints decide how long the search for its devices takes, and no other pod is scheduled
// meanwhile. Pauses keep one namespace from taking more than a tenth of the scheduler's time.

const (
	// batchClaimPods is the most pods with ResourceClaims that one Decide schedules.
	batchClaimPods = 8
	// slowSearch is the duration from which a search causes pauses.
	slowSearch = 100 * time.Millisecond
	// Each pause is a multiple of the search's duration. That of the pod is far longer than that of its namespace, so
	// that the other pods there get their turn, even beside the pod's replicas.
	namespacePauseFactor = 10
	podPauseFactor       = 300
)

// searchPauses holds the pods and namespaces that must not search for devices.
type searchPauses struct {
	all      map[api.Key]searchPause // by the key of a pod or a namespace
	deferred map[api.Key]queueOrder  // the pods whose scheduling attempt waits for a pause to end
}

type searchPause struct {
	until    time.Time
	timedOut bool
}

func newSearchPauses() searchPauses {
	return searchPauses{map[api.Key]searchPause{}, map[api.Key]queueOrder{}}
}

func namespaceKey(name string) api.Key { return api.Key{Resource: "namespaces", Name: name} }

// charge starts the pauses that the searches of a cycle have earned.
func (p searchPauses) charge(cycle *cycleState, now time.Time) {
	if d := cycle.devices; d != nil {
		p.start(api.KeyOf(cycle.pod), d.allocator.Spent(), d.timedOut, now)
	}
}

// chargeExplanation is charge for the searches of "troupe why", which start only the short pause of the namespace.
func (p searchPauses) chargeExplanation(cycle *cycleState, now time.Time) {
	if d := cycle.devices; d != nil {
		p.startForNamespace(cycle.pod.Namespace, d.allocator.Spent()+d.ifUnused.Spent()+d.ifUntainted.Spent(), now)
	}
}

func (p searchPauses) start(pod api.Key, spent time.Duration, timedOut bool, now time.Time) {
	p.startForNamespace(pod.Namespace, spent, now)
	if spent >= slowSearch {
		p.all[pod] = searchPause{now.Add(podPauseFactor * spent), timedOut}
	}
}

func (p searchPauses) startForNamespace(namespace string, spent time.Duration, now time.Time) {
	if spent >= slowSearch {
		p.all[namespaceKey(namespace)] = searchPause{until: now.Add(namespacePauseFactor * spent)}
	}
}

func (p searchPauses) forget(pod api.Key) {
	delete(p.all, pod)
	delete(p.deferred, pod)
}

// next returns the time until a pause ends, or 0.
func (p searchPauses) next(now time.Time) (delay time.Duration) {
	for _, pause := range p.all {
		delay = earliest(delay, pause.until.Sub(now))
	}
	return delay
}

// isPaused reports whether a pod's scheduling attempt must wait. A pod that is assumed on a node has its devices.
func (s *state) isPaused(pod *corev1.Pod) bool {
	key := api.KeyOf(pod)
	if _, assumed := s.assigned[key]; assumed || len(pod.Spec.ResourceClaims) == 0 {
		return false
	}
	_, podPaused := s.pauses.all[key]
	_, namespacePaused := s.pauses.all[namespaceKey(pod.Namespace)]
	return podPaused || namespacePaused
}

// expirePauses removes the pauses that are over, and requeues the deferred pods and those whose search had timed out.
func (s *state) expirePauses(now time.Time) {
	for key, pause := range s.pauses.all {
		if pause.until.After(now) {
			continue
		}
		delete(s.pauses.all, key)
		if u, waiting := s.unschedulable[key]; waiting && pause.timedOut {
			s.activeQueue[key] = u.order
		}
		maps.Copy(s.activeQueue, s.pauses.deferred) // Decide defers those again that are still paused
		clear(s.pauses.deferred)
	}
}

// earliest returns the shorter of two delays, of which 0 means none.
func earliest(a, b time.Duration) time.Duration {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}
