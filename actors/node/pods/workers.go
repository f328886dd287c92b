package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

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
	e.ended, e.failing, e.suspended = false, false, false
	s.indexPredecessor(e)
	e.instance = instance
	e.life++
	e.status, e.number = nil, 0 // the worker reports again
	if e.phase = asking; s.survey.done && s.survey.running {
		e.phase = early
	}
	if !s.survey.done {
		return nil // the first listing is running
	}
	return append(s.judge(), s.answer(e)...)
}

// initWorker sends Keep to a waiting worker once admission has decided. Unless the pod is new, a listing comes
// first.
func (s *state) answer(e *entry) []effect {
	switch {
	case !e.asks() || !e.judged:
		return nil
	case e.fresh:
		e.fresh = false
		return s.keep(e, pod.Found{})
	}
	return s.look()
}

func (s *state) keep(e *entry, found pod.Found) []effect {
	if e.postponed = s.postpones(e, found); e.postponed {
		return nil
	}
	e.phase = kept
	keep := pod.Keep{Instance: e.instance, Pod: e.granted, Gone: e.gone, Found: found, Sources: e.sources, Pending: e.pending}
	if e.refused == nil || api.Ended(e.pod.Status.Phase) {
		return append([]effect{tell{e.pod.UID, keep}}, s.stopForShutdown(e)...)
	}
	keep.Pod = e.pod.DeepCopy()
	keep.Pod.Status = *e.rejected()
	e.status, e.number = e.rejected(), 1 // its worker has nothing to report
	return append([]effect{tell{e.pod.UID, keep}}, s.touch(e.pod.UID)...)
}

// runtimeEvent forwards an event to its pod's worker, or triggers a relist.
func (s *state) happened(e container.Event) []effect {
	if e.Kind == container.Gap {
		if !s.survey.done && !s.survey.running {
			return nil
		}
		return s.look()
	}
	uid := pod.UIDOf(e.ContainerID)
	if s.orphans[uid] != nil {
		return s.look()
	}
	if entry := s.entries[uid]; entry == nil || !entry.listening() {
		return s.recheckSuspended(uid)
	}
	return []effect{tell{uid, e}}
}

// cleanedUp handles a worker's report that its pod's resources are removed.
func (s *state) ended(uid types.UID) []effect {
	e := s.entries[uid]
	if e == nil {
		return nil
	}
	e.ended = true
	s.indexPredecessor(e)
	e.remove = true
	return slices.Concat(s.regrant(), s.bury(uid), s.startPostponed())
}

// finalize deletes a terminating Pod after its cleanup, and stops its worker once the Pod is gone. The registry
// keeps a Pod until its finalizers are removed.
func (s *state) bury(uid types.UID) []effect {
	e := s.entries[uid]
	switch {
	case e.gone && e.phase == leaving:
		return nil
	case e.gone:
		e.phase = leaving
		return []effect{end{uid}}
	case e.pod.DeletionTimestamp != nil && (e.remove || len(e.pod.Finalizers) == 0):
		e.remove = true
		return s.touch(uid)
	}
	return nil
}

// workerStopped forgets a pod that is gone, and otherwise spawns a new worker.
func (s *state) stopped(uid types.UID) []effect {
	e := s.entries[uid]
	if e == nil {
		return nil
	}
	if e.gone {
		s.forget(e)
		return s.regrant()
	}
	e.phase, e.fresh = starting, false
	return []effect{spawn{uid, e.worker}}
}
