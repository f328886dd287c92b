// Package mesh advances the phase of the WireGuard mesh once all nodes have completed it. It is one
// actor, run by package reconcile.
package mesh

import (
	"time"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/meshstate"
)

// New returns the constructor of the controller's decider.
func New(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return state{hub} }
}

type state struct{ hub *journal.Hub }

// nextPhase maps each transitional phase to the next one.
var nextPhase = map[troupev1.MeshPhase]troupev1.MeshPhase{troupev1.MeshPreparing: troupev1.MeshOn, troupev1.MeshStopping: troupev1.MeshOff}

// Decide implements [reconcile.Decider].
func (s state) Decide(time.Time) (d reconcile.Decision) {
	snapshot := s.hub.Snapshot()
	if next, ok := nextPhase[meshstate.Phase(snapshot)]; ok && len(meshstate.Read(snapshot).Waiting()) == 0 {
		d.Changes = append(d.Changes, meshstate.SetPhase(snapshot, next))
	}
	return d
}
