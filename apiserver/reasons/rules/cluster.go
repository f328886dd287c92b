package rules

import (
	"errors"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/internal/quorum"
)

const (
	stateBackupActor       = "control/controllers/statebackup"
	backupMaintenanceActor = "control/controllers/backupmaintenance"
)

// controlPlane finds what makes writes fail.
func controlPlane(v view.View) (found []rule.Finding) {
	if v.Leader != "" {
		for _, resource := range view.WebhookResources {
			found = append(found, rule.FollowSuspects(rule.Measured, graph.Keys(view.All[api.Object](v, resource, ""))...)...)
		}
	} else if v.Purpose == view.Single { // a list reports a missing leader as its error
		return rule.Causes(rule.Measured, why.Of("the control plane", why.Stuck(catalog.NoLeader,
			`has no leader, so all writes fail, and electing one requires a quorum of servers: start or reconnect those that "troupe members" shows as down; only if they are permanently lost, use "troupe recover", `+quorum.RecoveryRisk)))
	}
	return found
}

// stateBackup reports a problem of state backups as a cause, and anything else as a note.
func stateBackup(v view.View) []rule.Finding {
	if v.Leader == "" {
		return nil
	}
	r, err := v.Ask(v.Leader, stateBackupActor, api.Key{})
	if errors.Is(err, supervise.ErrUnknown) {
		r = why.Done("is turned off: check snapshots.interval and snapshots.repository in the servers' configuration")
	}
	switch {
	case r == nil: // an unreachable leader is a problem of its own
		return nil
	case r.State == rule.Done:
		return rule.Notes(why.Of("state backup", r))
	}
	return rule.Causes(rule.Measured, why.Of("state backup", r))
}

// backupMaintenance reports a repository whose space is not being freed.
func backupMaintenance(v view.View) []rule.Finding {
	if v.Leader == "" {
		return nil
	}
	r, _ := v.Ask(v.Leader, backupMaintenanceActor, api.Key{}) // an older leader has no such actor
	if r == nil || r.State == rule.Done {
		return nil
	}
	return rule.Causes(rule.Measured, why.Of("backup maintenance", r))
}

// lostServers notes each server that is not ready. Each is already a problem of its Node.
func lostServers(v view.View) (found []rule.Finding) {
	for _, n := range view.AllOf[*corev1.Node](v, "") {
		if n.Annotations[api.JournalAnnotation] != "" && !nodecondition.IsReady(n) {
			found = append(found, rule.Notes(why.Of("server "+n.Name, why.Done(`is not ready: see "troupe why node %s"`, n.Name)))...)
		}
	}
	return found
}

func degradedCluster(v view.View) []rule.Finding {
	if len(v.Reason.Causes) == 0 {
		return nil
	}
	return rule.Restate(v.Reason, why.Waiting(catalog.ClusterDegraded, "needs attention"))
}
