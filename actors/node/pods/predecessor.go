package pods

import (
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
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

// hasPredecessor reports whether a deleted or evicted pod that is still stopping can hold p's name,
// one of its PVCs, one of its host ports or one of its host paths.
func (s *state) hasPredecessor(p *corev1.Pod) bool {
	for _, e := range s.predecessors {
		// The scheduler still counts a terminating pod, and package volume guards its local volumes.
		uncounted := e.gone || pod.FailedEarly(e.pod)
		if uncounted && conflicts(p, e.pod) || takesOverHostPath(p, e.pod) {
			return true
		}
	}
	for _, o := range s.orphans {
		if o.canConflict(p) {
			return true
		}
	}
	return false
}

// canConflict reports whether p uses anything that the orphan, whose spec is unknown, can hold.
func (o *orphan) canConflict(p *corev1.Pod) bool {
	if o.Namespace != p.Namespace {
		return false // its owner chose its grace period, so it must not delay other tenants
	}
	if o.Name == p.Name || len(api.ClaimsOf(p)) > 0 || hasHostPort(p) {
		return true
	}
	// Only a running container holds a host path. Removing the orphan's sandbox can require p, if p runs a CNI plugin.
	return !o.exited && len(writableHostPaths(p)) > 0
}

func conflicts(a, b *corev1.Pod) bool {
	claims := api.ClaimsOf(b)
	return api.KeyOf(a) == api.KeyOf(b) || sharesHostPort(a, b) ||
		slices.ContainsFunc(api.ClaimsOf(a), func(claim api.Key) bool { return slices.Contains(claims, claim) })
}

// takesOverHostPath reports whether p belongs to the same workload as old, and both can write to the same host path.
// A database in a bind mount of a Compose service would otherwise run twice on its files.
func takesOverHostPath(p, old *corev1.Pod) bool {
	if !workload.Same(p, old) {
		return false
	}
	inUse := writableHostPaths(old)
	return slices.ContainsFunc(writableHostPaths(p), func(path string) bool { return slices.Contains(inUse, path) })
}

func writableHostPaths(p *corev1.Pod) (paths []string) {
	writable := map[string]bool{} // by volume name
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, m := range c.VolumeMounts {
			writable[m.Name] = writable[m.Name] || !m.ReadOnly
		}
	}
	for _, v := range p.Spec.Volumes {
		if v.HostPath != nil && writable[v.Name] {
			paths = append(paths, v.HostPath.Path)
		}
	}
	return paths
}

// hasHostPort relies on the fact that any host port conflicts with itself.
func hasHostPort(p *corev1.Pod) bool { return sharesHostPort(p, p) }

func sharesHostPort(a, b *corev1.Pod) bool {
	used := fit.New[api.Key]()
	used.Add(api.KeyOf(b), fit.Of(b))
	return used.Occupied(fit.Of(a))
}

// startPostponed starts the pods that no longer have a predecessor.
func (w *workers) startPostponed(ctx actor.Context) {
	for _, uid := range slices.Sorted(maps.Keys(w.entries)) {
		if e := w.entries[uid]; e.postponed && !w.shutdown.active && !w.hasPredecessor(e.pod) {
			w.initWorker(ctx, e)
		}
	}
}
