package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// workerName is what a pod's worker is called.
func workerName(p *corev1.Pod) string {
	return p.Namespace + "." + p.Name + "." + string(p.UID)[:min(len(p.UID), 8)]
}

// hello is a worker's: it has started, or started again.
func (s *state) hello(uid types.UID, instance uint64) []effect {
	e := s.entries[uid]
	if e == nil || e.phase == leaving {
		return nil
	}
	e.ended, e.failing, e.suspended = false, false, false
	s.indexPredecessor(e)
	e.instance = instance
	e.life++
	e.status, e.number = nil, 0 // it reports anew
	if e.phase = asking; s.survey.done && s.survey.running {
		e.phase = early
	}
	if !s.survey.done {
		return nil // the first look is under way
	}
	return append(s.judge(), s.answer(e)...)
}

// answer lets a worker begin that asks, if its pod may run here. Nothing can be
// there of one that is new.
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

// happened passes on what the runtime saw.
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

// ended: nothing is left of a pod here but its object.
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

// bury deletes the object of a pod that has ended, or its worker once the
// object is deleted. With finalizers the registry keeps it until those are gone.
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

// stopped: a worker is no more.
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
