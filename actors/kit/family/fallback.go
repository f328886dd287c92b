package family

import (
	"fmt"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
)

// A child that exceeds its restart limit is suspended until a later retry. Meanwhile a simpler fallback actor
// corrects the state that would do harm if stale, such as a Service's endpoints.

// setSuspended records whether a child is suspended.
func (f *family) setSuspended(ctx actor.Context, pid *actor.PID, suspended bool) {
	key := f.keys[pid.Id]
	// An earlier child of the same name has an equal PID, but not the same pointer.
	if c := f.children[key]; c != nil && c.pid == pid {
		c.suspended = suspended
		f.syncFallback(ctx, key)
	}
}

// syncFallback runs the fallback for key while its child is suspended, and asks it to reconcile.
func (f *family) syncFallback(ctx actor.Context, key api.Key) {
	if f.config.Fallback == nil {
		return
	}
	c, fallback := f.children[key], f.fallbacks[key]
	wanted := c != nil && c.suspended
	switch {
	case fallback == nil && wanted:
		leaf := supervise.Leaf(childName(key)+"+fallback", "does the essential work of a suspended actor", f.config.Fallback(key))
		pid, err := supervise.Spawn(ctx, leaf)
		if err != nil {
			panic(fmt.Errorf("start the fallback actor of %s: %w", key, err))
		}
		f.fallbacks[key] = &child{pid: pid}
		f.keys[pid.Id] = key
	case fallback == nil || fallback.stopping: // nothing to do; childTerminated calls syncFallback again
	case wanted:
		ctx.Send(fallback.pid, reconcile.Look{})
	default:
		fallback.stopping = true
		ctx.Stop(fallback.pid)
	}
}
