// Package rolledback lets a workload's controller refer "troupe why" to the actor that rolled
// the workload back.
package rolledback

import (
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/messages"
)

const actorPath = "control/controllers/rollouts"

// Is reports whether the pod template of o was restored by an automatic rollback.
func Is(o api.Object) bool {
	return rollouts.Enabled(o, rollouts.RollbackAnnotation) && rollouts.RollbackOf(o) != nil
}

// Explain returns status, the controller's own reason for o. After a rollback, it returns the
// rollback's reason with status as a cause.
func Explain(o api.Object, status *messages.Reason) *messages.Reason {
	if !Is(o) {
		return status
	}
	rollback := why.Actor(actorPath, api.KeyOf(o)) // a reference, which that actor fills in
	return why.For(rollback, why.Of("the restored template", status))
}
