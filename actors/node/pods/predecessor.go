package pods

import (
	"fmt"
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/fit"
	"github.com/troupe-sh/troupe/internal/workload"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// indexPredecessor records whether e is a predecessor: a deleted or evicted pod that is still stopping, and for
// which a new pod may have to wait. Call it after each change of e.pod, e.gone or e.cleanedUp.
func (s *state) indexPredecessor(e *entry) {
	mustStop := e.gone || pod.FailedEarly(e.pod) || e.pod.DeletionTimestamp != nil
	if mustStop && !e.cleanedUp {
		s.predecessors[e.pod.UID] = e
	} else {
		delete(s.predecessors, e.pod.UID)
	}
}

// obstacle is something that a new pod needs, and a predecessor can still use. The zero value means that there is none.
type obstacle struct {
	holder   string // such as "pod web-1"
	resource string // such as "host path /srv/db"
}

// String continues a sentence whose subject is the new pod.
func (o obstacle) String() string {
	return fmt.Sprintf("waiting for a deleted pod to stop: %s can still use its %s", o.holder, o.resource)
}

func (s *state) hasPredecessor(e *entry) bool { return s.obstacleOf(e) != obstacle{} }

// obstacleOf returns what e's pod must wait for: a deleted or evicted pod that is still stopping, and can hold its
// name, its devices, or one of its PVCs, host ports or host paths.
func (s *state) obstacleOf(e *entry) obstacle {
	for _, uid := range slices.Sorted(maps.Keys(s.predecessors)) {
		old := s.predecessors[uid]
		switch resource := s.heldByPredecessor(e, old); {
		case resource == "":
		case old.pod.Namespace != e.pod.Namespace: // its name is not for this tenant to see
			return obstacle{"a pod of another namespace", resource}
		default:
			return obstacle{"pod " + old.pod.Name, resource}
		}
	}
	for _, uid := range slices.Sorted(maps.Keys(s.orphans)) {
		if resource := s.heldByOrphan(e, s.orphans[uid]); resource != "" {
			return obstacle{"pod " + s.orphans[uid].Name, resource}
		}
	}
	return obstacle{}
}

// heldByPredecessor returns what e's pod needs and old can hold, or "".
func (s *state) heldByPredecessor(e, old *entry) string {
	// The scheduler still counts a terminating pod, and package volume guards its local volumes.
	if uncounted := old.gone || pod.FailedEarly(old.pod); uncounted {
		if resource := conflict(e.pod, old.pod); resource != "" {
			return resource
		}
	}
	// A database in a bind mount of a Compose service would otherwise run twice on its files.
	inUse := func(v corev1.Volume) bool { return workload.Same(e.pod, old.pod) && workload.CanWrite(old.pod, v) }
	if m, found := s.exclusiveHostMount(e, inUse); found {
		return "host path " + m.source
	}
	return ""
}

// heldByOrphan returns what e's pod needs and the orphan, whose spec is unknown, can hold, or "".
func (s *state) heldByOrphan(e *entry, o *orphan) string {
	switch {
	case o.Namespace != e.pod.Namespace: // its owner chose its grace period, so it must not delay other tenants
		return ""
	case o.Name == e.pod.Name:
		return "name"
	case len(api.ClaimsOf(e.pod)) > 0:
		return "PVC"
	case hasHostPort(e.pod):
		return "host port"
	case len(e.pod.Spec.ResourceClaims) > 0:
		return "devices"
	}
	// Only a running container holds a host path. Removing the orphan's sandbox can require e, if e runs a CNI plugin.
	if m, found := s.exclusiveHostMount(e, func(corev1.Volume) bool { return !o.exited }); found {
		return "host path " + m.source
	}
	return ""
}

// conflict returns what a and b cannot both have, or "".
func conflict(a, b *corev1.Pod) string {
	claims := api.ClaimsOf(b)
	switch {
	case api.KeyOf(a) == api.KeyOf(b):
		return "name"
	case sharesHostPort(a, b):
		return "host port"
	case slices.ContainsFunc(api.ClaimsOf(a), func(claim api.Key) bool { return slices.Contains(claims, claim) }):
		return "PVC"
	case len(a.Spec.ResourceClaims) > 0 && len(b.Spec.ResourceClaims) > 0: // the node does not know which devices
		return "devices"
	}
	return ""
}

// hasHostPort relies on the fact that any host port conflicts with itself.
func hasHostPort(p *corev1.Pod) bool { return sharesHostPort(p, p) }

func sharesHostPort(a, b *corev1.Pod) bool {
	used := fit.New[api.Key]()
	used.Add(api.KeyOf(b), fit.Of(b))
	return used.Occupied(fit.Of(a))
}

// reportObstacle records an Event that names the predecessor for which a postponed pod waits.
func (w *workers) reportObstacle(ctx actor.Context, e *entry) {
	current := w.obstacleOf(e)
	if current == (obstacle{}) || current == e.reportedObstacle || w.examineHostPaths(ctx, e) {
		return
	}
	e.reportedObstacle = current
	w.recordEvent(ctx, pod.Note{
		Type: corev1.EventTypeNormal, Reason: catalog.PreviousPodStopping, Message: "The pod is " + current.String(), Pod: e.pod, At: w.work.Now(),
	})
}

// startPostponed starts the pods that no longer have a predecessor.
func (w *workers) startPostponed(ctx actor.Context) {
	for _, uid := range slices.Sorted(maps.Keys(w.entries)) {
		if e := w.entries[uid]; e.postponed && !w.shutdown.active && !w.hasPredecessor(e) {
			w.initWorker(ctx, e)
		}
	}
}
