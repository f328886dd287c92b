package namespaces

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Explain implements [reconcile.Explainer].
func (s *state) Explain(_ api.Key, _ time.Time) *messages.Reason {
	hub := s.hub.Snapshot()
	ns := journal.MustLookup[*corev1.Namespace](hub, s.key)
	switch {
	case ns == nil:
		return nil
	case ns.DeletionTimestamp == nil:
		return why.Since(why.Done("is active"), ns.CreationTimestamp.Time, time.Time{})
	}
	since := ns.DeletionTimestamp.Time
	switch withFinalizers, remaining, n := s.blockers(hub); {
	case len(remaining) > 0:
		return why.For(why.Since(why.Waiting(catalog.Deleting, "is being deleted: %s left in it", why.Count(n, "object")), since, time.Time{}), remaining...)
	case len(withFinalizers) > 0:
		return explainFinalizers(withFinalizers, since)
	}
	if r := reconcile.Leaving(hub, ns); r != nil { // metadata.finalizers block the deletion
		return r
	}
	var others []string
	for _, f := range ns.Spec.Finalizers {
		if f != corev1.FinalizerKubernetes {
			others = append(others, string(f))
		}
	}
	if len(others) > 0 {
		return why.Since(why.Stuck(catalog.FinalizerPending, "is blocked from deletion by %s in spec.finalizers, which the responsible controller must remove", strings.Join(others, ", ")), since, time.Time{})
	}
	return why.Since(why.Waiting(catalog.Deleting, "is empty and about to be deleted"), since, time.Time{})
}

// blockers returns the non-pod objects with finalizers, the first few other objects, and the total count.
// While pods remain it considers only them, because they are deleted first.
func (s *state) blockers(hub *journal.State) (withFinalizers []api.Object, others []*messages.Reason, n int) {
	resources := []string{pods}
	for _, k := range hub.Kinds() {
		if r := k.GroupResource().String(); k.Namespaced && r != pods {
			resources = append(resources, r)
		}
	}
	for _, resource := range resources {
		for _, record := range hub.List(resource, s.key.Name) {
			n++
			if o := reconcile.Object(record); resource != pods && len(o.GetFinalizers()) > 0 {
				withFinalizers = append(withFinalizers, o)
			} else if len(others) < reconcile.Named {
				others = append(others, why.Object(record.Key))
			}
		}
		if resource == pods && n > 0 {
			break
		}
	}
	return withFinalizers, others, n
}

// explainFinalizers names the objects whose finalizers block the deletion.
func explainFinalizers(withFinalizers []api.Object, since time.Time) *messages.Reason {
	first := withFinalizers[0]
	more := ""
	if len(withFinalizers) > 1 {
		more = ", and " + why.Count(len(withFinalizers)-1, "object") + " more"
	}
	r := why.Stuck(catalog.FinalizerPending, "is blocked from deletion by finalizer %s on %s %s%s", first.GetFinalizers()[0], why.Kind(api.KeyOf(first).Resource), phrase.Name(api.KeyOf(first)), more)
	// The text names the first object. The next few become causes.
	for _, o := range withFinalizers[1:min(len(withFinalizers), reconcile.Named)] {
		r = why.For(r, why.Object(api.KeyOf(o)))
	}
	return why.Since(r, since, time.Time{})
}
