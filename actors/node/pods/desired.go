package pods

import (
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file applies watch events to the node's desired pods, and forwards them to the pods' worker actors. A
// worker is initialized by pod.Keep, and gets later changes in pod.Desired. A pod's sources are the objects that
// it references, such as ConfigMaps and Secrets.

// change is a watch event for a pod, with the objects that the pod references.
type change struct {
	feed.Change
	sources api.Sources
}

// replaceAll applies a full list of the node's pods. Pods that it omits are gone.
func (w *workers) replaceAll(ctx actor.Context, all []change) {
	present := map[types.UID]bool{}
	for _, c := range all {
		present[c.Pod.UID] = true
		w.update(ctx, c, true)
	}
	for _, uid := range slices.Sorted(maps.Keys(w.entries)) {
		if e := w.entries[uid]; !present[uid] && !e.gone {
			w.podChanged(ctx, change{Change: feed.Change{Pod: e.pod, Gone: true}})
		}
	}
}

// podChanged applies a watch event for one pod.
func (w *workers) podChanged(ctx actor.Context, c change) {
	w.update(ctx, c, false)
	w.recheckSuspended(ctx, c.Pod.UID)
	if len(w.predecessors) > 0 && len(writableHostMounts(c.Pod)) > 0 {
		w.startPostponed(ctx) // the pod may have become a ready sibling
	}
}

// update applies a change to one pod. If listed is true, the pod comes from a full list, and so replaces
// even a newer version.
func (w *workers) update(ctx actor.Context, c change, listed bool) {
	uid := c.Pod.UID
	e := w.entries[uid]
	switch {
	case e == nil && c.Gone:
		return
	case e == nil:
		e = &entry{pod: c.Pod, sources: c.sources, admissionDone: skipsAdmission(c.Pod), worker: workerName(c.Pod), nothingToAdopt: w.listedOnce}
		w.entries[uid] = e
		w.allocate(e, &pod.Allocated(c.Pod).Spec) // start from the resources that the pod was already granted
		w.indexSources(e)
		w.indexPredecessor(e)
		w.spawn(ctx, e)
		return
	case e.gone:
		return
	case listed && api.VersionOf(c.Pod) < api.VersionOf(e.pod) && e.pod.DeletionTimestamp == nil:
		// A snapshot was restored. A pod that is terminating continues to do so.
	case !c.Gone && api.VersionOf(c.Pod) <= api.VersionOf(e.pod):
		w.sourcesChanged(ctx, uid, c.sources) // the pod itself is unchanged
		return
	}
	previous := e.allocated
	// The spec has changed, which may be a resize. The number records the order in which resizes were requested.
	if c.Pod.Generation != e.pod.Generation {
		w.resizeSeq++
		e.resizeSeq = w.resizeSeq
	}
	e.pod, e.gone = c.Pod, c.Gone
	w.indexPredecessor(e)
	w.allocate(e, &previous.Spec)
	if !c.Gone {
		e.sources = c.sources
		w.indexSources(e) // an ephemeral container can add references
	}
	switch {
	case !e.admissionDone && (e.gone || skipsAdmission(e.pod)): // no admission is needed
		e.admissionDone = true
		w.initWorker(ctx, e)
	case e.postponed: // a postponed pod need not wait any longer if it was deleted
		w.initWorker(ctx, e)
	case e.phase < initialized: // Keep will carry the change
		w.retryResizes(ctx)
	case w.shutdown.defersDeletion(e) && !e.cleanedUp: // stopForShutdown will send the change
	default:
		w.children.Send(ctx, uid, e.desired())
		w.retryResizes(ctx)
		if e.cleanedUp {
			w.finalize(ctx, uid)
		}
	}
}

func (e *entry) desired() pod.Desired {
	return pod.Desired{Pod: e.allocated, Gone: e.gone, Sources: e.sources, Pending: e.pendingResize}
}

// sourceKeys returns the values of [feed.Change.Source] that concern p.
func sourceKeys(p *corev1.Pod) []api.Key {
	return append(podrefs.SourcesOf(p), podrefs.CollectionsOf(p)...)
}

// indexSources records the objects that e's pod references.
func (s *state) indexSources(e *entry) {
	for _, key := range sourceKeys(e.pod) {
		if s.readers[key] == nil {
			s.readers[key] = map[types.UID]bool{}
		}
		s.readers[key][e.pod.UID] = true
	}
}

// forget removes an entry.
func (s *state) forget(e *entry) {
	for _, key := range sourceKeys(e.pod) {
		delete(s.readers[key], e.pod.UID)
		if len(s.readers[key]) == 0 {
			delete(s.readers, key)
		}
	}
	delete(s.predecessors, e.pod.UID)
	delete(s.entries, e.pod.UID)
}

// readersOf returns the pods that reference an object.
func (s *state) readersOf(key api.Key) []*corev1.Pod {
	var pods []*corev1.Pod
	for _, uid := range slices.Sorted(maps.Keys(s.readers[key])) {
		pods = append(pods, s.entries[uid].pod)
	}
	return pods
}

// sourcesChanged forwards a change of the objects that a pod references.
func (w *workers) sourcesChanged(ctx actor.Context, uid types.UID, sources api.Sources) {
	e := w.entries[uid]
	if e == nil || e.gone || e.sources.Equal(sources) {
		return
	}
	concernsWorker := e.pod.DeletionTimestamp == nil || !e.sources.SameCertificates(sources) // only a certificate change updates a terminating pod
	e.sources = sources
	if e.phase < initialized || !concernsWorker { // Keep carries the change to a worker that is not initialized
		return
	}
	w.children.Send(ctx, uid, e.desired())
}
