package family

import (
	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
)

// A child that exceeds its restart limit is suspended until a later retry. Meanwhile a simpler fallback actor
// corrects the state that would do harm if stale, such as a Service's endpoints.

// setSuspended records whether a child is suspended.
func (f *family) setSuspended(ctx actor.Context, pid *actor.PID, suspended bool) {
	// An earlier child of the same name has an equal PID, but not the same pointer.
	if key, ok := f.children.Key(pid); ok && f.children.PID(key) == pid {
		f.suspended[key] = suspended
		f.syncFallback(ctx, key)
	}
}

// syncFallback runs the fallback for key while its child is suspended, and asks it to reconcile.
func (f *family) syncFallback(ctx actor.Context, key api.Key) {
	if f.config.Fallback == nil {
		return
	}
	switch {
	case !f.suspended[key]:
		f.fallbacks.Stop(ctx, key)
	case f.fallbacks.Has(key): // if it is stopping, childTerminated calls syncFallback again
		f.fallbacks.Send(ctx, key, reconcile.Look{})
	default:
		leaf := supervise.Leaf(childName(key)+"+fallback", "does the essential work of a suspended actor", f.config.Fallback(key))
		f.fallbacks.Start(ctx, key, leaf)
	}
}
