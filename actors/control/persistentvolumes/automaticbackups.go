package persistentvolumes

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// An automatic backup is the daily backup of a PVC without a schedule. Package volumepolicy has its rules.

// DefaultRepository returns the repository for data that names none, or "". Only the leader's c is authoritative.
func (c StateBackups) DefaultRepository(hub *journal.Hub) string {
	return volumepolicy.DefaultRepository(allRepositories(hub), c.Repository)
}

func allRepositories(hub *journal.Hub) (all []*corev1.Secret) {
	for _, r := range hub.List(api.Secrets, metav1.NamespaceSystem) {
		if strings.HasPrefix(r.Key.Name, persistent.RepositoryPrefix) {
			all = append(all, journal.MustDecode[*corev1.Secret](r))
		}
	}
	return all
}

// recordDefaultRepository keeps Status.DefaultRepository current. Automatic backups then restart, each at its own
// time of day, so that a new repository or an upgrade does not make them all due.
func (v *volume) recordDefaultRepository() []command.Change {
	if v.claim == nil && v.hostPath == nil {
		return nil
	}
	status, name := &v.status, v.stateBackups.DefaultRepository(v.hub)
	if status.DefaultRepository == name {
		return nil
	}
	status.DefaultRepository = name
	updated := v.backupPolicy()
	if updated.Mode != v.backups.Mode || updated.Repository != v.backups.Repository {
		status.Rescheduled, status.BackupError = v.now, ""
	}
	return v.saveStatus()
}

func (v *volume) backupPolicy() volumepolicy.BackupPolicy {
	switch {
	case v.claim != nil:
		return volumepolicy.BackupsOf(v.claim, v.status, repositoriesIn(v.hub))
	case v.hostPath != nil:
		return volumepolicy.HostRecord{HostPath: v.hostPath, Volume: v.pv, Status: v.status}.Backups(allRepositories(v.hub))
	}
	return volumepolicy.BackupPolicy{Repository: v.status.Repository()}
}

func (v *volume) backsUpAutomatically() bool { return v.backups.Mode == volumepolicy.BackupsAutomatic }

// automaticBackupsBegin returns the time after which the first automatic backup is due. It ignores what a clock that
// was ahead has recorded, which would postpone the backups for as long.
func (v *volume) automaticBackupsBegin() (begin time.Time) {
	const longestDelay = 24 * time.Hour
	afterDelay := volumepolicy.AutomaticBackupsBegin(v.pv.CreationTimestamp.Time, repositoriesIn(v.hub)(v.backups.Repository))
	if afterDelay.Sub(v.now) < longestDelay {
		begin = afterDelay
	}
	if v.inFuture(v.status.Rescheduled) {
		return begin
	}
	return latest(begin, v.status.Rescheduled)
}

// nodeGuardsBackups reports whether the volume's node runs a backup beside a copy, and observes the limits of
// automatic backups.
func (v *volume) nodeGuardsBackups() bool {
	n := v.node(v.status.Node)
	return n == nil || !features.Lacks(n, features.AutomaticBackups)
}
