package reasons

import (
	"context"
	"errors"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

const stateBackupActor = "control/controllers/statebackup"

// addStateBackup adds the status of state backups to the cluster's reason: a problem as a cause, anything else as a note.
func (q *inquiry) addStateBackup(ctx context.Context, cluster *messages.Reason) {
	leader := q.deps.Leader()
	if leader == "" {
		return
	}
	r, err := q.ask(ctx, question{node: leader, actor: stateBackupActor})
	if errors.Is(err, supervise.ErrUnknown) { // the actor does not exist
		r = why.Done("is turned off: check snapshots.interval and snapshots.repository in the servers' configuration")
	}
	if r == nil { // an unreachable leader is a problem of its own
		return
	}
	r = why.Of("state backup", r)
	if r.State == stateDone {
		cluster.Notes = append(cluster.Notes, r)
		return
	}
	const localOnly = false
	q.walk(ctx, r, localOnly) // resolves the objects and actors that r refers to
	if cluster.State == stateDone {
		why.SetState(cluster, stateWaiting, "ClusterDegraded")
		why.SetText(cluster, phrase.Plain("needs attention"))
	}
	cluster.Causes = append(cluster.Causes, r)
}
