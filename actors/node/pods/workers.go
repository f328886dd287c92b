package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file manages the worker actor of each pod. A worker sends pod.Hello whenever it starts. The reply,
// pod.Keep, gives it the Pod and the existing containers to adopt.

// workerName returns the actor name of a pod's worker.
func workerName(p *corev1.Pod) string {
	return p.Namespace + "." + p.Name + "." + string(p.UID)[:min(len(p.UID), 8)]
}

// hello handles the start or restart of a worker.
func (s *state) hello(uid types.UID, instance uint64) []effect {
	e := s.entries[uid]
	if e == nil || e.phase == leaving {
		return nil
	}
	e.cleanedUp = false
	e.failing = false
	e.suspended = false
	s.indexPredecessor(e)
	e.helloID = instance
	e.workerStarts++
	e.status, e.reportNumber = nil, 0 // the worker reports again
	e.phase = awaitingKeep
	// A listing of the runtime's containers that is already running may miss what the worker created just before it
	// restarted, so the worker waits for the next listing.
	if s.listing.done && s.listing.running {
		e.phase = awaitingRelist
	}
	if !s.listing.done {
		return nil // the first listing is running
	}
	return append(s.admit(), s.initWorker(e)...)
}

// initWorker sends Keep to a waiting worker once admission has decided. Unless the pod is new, a listing comes
// first.
func (s *state) initWorker(e *entry) []effect {
	switch {
	case !e.awaitsKeep() || !e.admissionDone:
		return nil
	case e.nothingToAdopt:
		e.nothingToAdopt = false
		return s.sendKeep(e, pod.Found{})
	}
	return s.relist()
}

// sendKeep initializes a worker, unless its pod must wait. A rejected pod is sent as Failed, so that nothing
// starts.
func (s *state) sendKeep(e *entry, found pod.Found) []effect {
	e.postponed = s.mustPostpone(e, found)
	if e.postponed {
		return nil // startPostponed tries again
	}
	e.phase = initialized
	keep := pod.Keep{Instance: e.helloID, Pod: e.allocated, Gone: e.gone, Found: found, Sources: e.sources, Pending: e.pendingResize}
	if e.rejection == nil || api.Ended(e.pod.Status.Phase) {
		return append([]effect{send{e.pod.UID, keep}}, s.stopForShutdown(e)...)
	}
	keep.Pod = e.pod.DeepCopy()
	keep.Pod.Status = *e.rejectedStatus()
	e.status, e.reportNumber = e.rejectedStatus(), 1 // its worker has nothing to report; any number but 0 gets the status written
	return append([]effect{send{e.pod.UID, keep}}, s.markDirty(e.pod.UID)...)
}

// runtimeEvent forwards an event to its pod's worker, or triggers a relist.
func (s *state) runtimeEvent(e container.Event) []effect {
	if e.Kind == container.Gap { // events may have been lost
		if !s.listing.done && !s.listing.running {
			return nil // the first listing is still to come
		}
		return s.relist()
	}
	uid := pod.UIDOf(e.ContainerID)
	if s.orphans[uid] != nil {
		return s.relist()
	}
	if entry := s.entries[uid]; entry == nil || !entry.listening() {
		return s.recheckSuspended(uid)
	}
	return []effect{send{uid, e}}
}

// cleanedUp handles a worker's report that its pod's resources are removed.
func (s *state) cleanedUp(uid types.UID) []effect {
	e := s.entries[uid]
	if e == nil {
		return nil
	}
	e.cleanedUp = true
	s.indexPredecessor(e)
	e.needsDelete = true
	return slices.Concat(s.retryResizes(), s.finalize(uid), s.startPostponed())
}

// finalize deletes a terminating Pod after its cleanup, and stops its worker once the Pod is gone. The registry
// keeps a Pod until its finalizers are removed.
func (s *state) finalize(uid types.UID) []effect {
	e := s.entries[uid]
	switch {
	case e.gone && e.phase == leaving:
		return nil
	case e.gone:
		e.phase = leaving
		return []effect{stopWorker{uid}}
	case e.pod.DeletionTimestamp != nil && (e.needsDelete || len(e.pod.Finalizers) == 0):
		e.needsDelete = true
		return s.markDirty(uid)
	}
	return nil
}

// workerStopped forgets a pod that is gone, and otherwise spawns a new worker.
func (s *state) workerStopped(uid types.UID) []effect {
	e := s.entries[uid]
	if e == nil {
		return nil
	}
	if e.gone {
		s.forget(e)
		return s.retryResizes()
	}
	e.phase, e.nothingToAdopt = starting, false
	return []effect{spawn{uid, e.worker}}
}
