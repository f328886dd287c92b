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
	if errors.Is(err, supervise.ErrUnknown) {
		r = why.Done("is turned off: check snapshots.interval and snapshots.repository in the servers' configuration")
	}
	if r == nil { // an unreachable leader is a problem of its own
		return
	}
	if r = why.Of("state backup", r); r.State == stateDone {
		cluster.Notes = append(cluster.Notes, r)
		return
	}
	q.walk(ctx, r, false)
	if cluster.State == stateDone {
		why.SetState(cluster, stateWaiting, "ClusterDegraded")
		why.SetText(cluster, phrase.Plain("needs attention"))
	}
	cluster.Causes = append(cluster.Causes, r)
}
