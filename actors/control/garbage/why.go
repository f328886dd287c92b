package garbage

import (
	"time"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// Explain implements [reconcile.Explainer] for objects without an actor of their own. They can wait only for
// their deletion.
func (s *state) Explain(about api.Key, _ time.Time) *messages.Reason {
	hub := s.hub.Snapshot()
	object := reconcile.Lookup(hub)(about)
	if object == nil {
		return nil
	}
	if r := reconcile.Leaving(hub, object); r != nil { // finalizers or dependents block its deletion
		return r
	}
	return why.Since(why.Done("waits for nothing"), object.GetCreationTimestamp().Time, time.Time{})
}
