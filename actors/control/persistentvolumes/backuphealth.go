package persistentvolumes

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

const (
	noRecentCopy = "NoRecentCopy"

	// longestTransfer is the time allowed for a backup or a first standby copy of unknown duration.
	longestTransfer = 6 * time.Hour
)

// Health is the outcome of a series of backups, or of the updates of a standby copy.
type Health struct {
	LastSuccess      time.Time // zero: never
	Failing, Overdue bool
}

// ClaimHealth is the protection of a PVC's data. A field is nil if the PVC does not use that protection.
type ClaimHealth struct {
	Claim           api.Key
	Backup, Standby *Health
}

// HealthOfClaims derives the health of all PVCs with built-in volumes, and of all recorded host paths, from the stored state.
func HealthOfClaims(hub *journal.Hub, now time.Time) (all []ClaimHealth) {
	for _, key := range keysOf(hub, api.Volumes) {
		reader := &state{hub: hub, key: key, tasks: tasks{now: now}} // only to read the volume as its actor would
		v, err := reader.read()
		if err != nil || v == nil {
			continue
		}
		if isBound := v.claim != nil && v.claim.Spec.VolumeName == key.Name; !isBound && v.hostPath == nil {
			continue
		}
		status, ref := v.status, v.pv.Spec.ClaimRef
		h := ClaimHealth{Claim: api.Key{Resource: api.Claims, Namespace: ref.Namespace, Name: ref.Name}}
		if v.backups.Schedule != nil {
			h.Backup = &Health{LastSuccess: v.lastBackupTime(), Failing: v.backupError() != "", Overdue: !now.Before(v.backupDeadline())}
		} else if !status.BackedUp.IsZero() {
			h.Backup = &Health{LastSuccess: v.lastBackupTime()}
		}
		if v.options.CopySchedule != nil {
			// Trouble is the Event reason of a persistent failure. CopyNewer means that the volume's disk was
			// rolled back, so the standby copy must not be overwritten from it.
			failing := status.Trouble == failureReasons[copying] || status.CopyNewer || v.checkNodes(status.Node, status.Copy.Node) != nil
			overdue := status.Trouble == noRecentCopy || !status.Copied.IsZero() && !now.Before(v.copyDeadline())
			h.Standby = &Health{status.Copied, failing, overdue}
		}
		all = append(all, h)
	}
	return all
}

// gracePeriod is how long after its due time a backup becomes overdue.
func gracePeriod(interval time.Duration) time.Duration {
	return min(max(interval, overdueAfter), longestTransfer)
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// backupDeadline returns when the next backup becomes overdue. The volume must have a backup schedule.
func (v *volume) backupDeadline() time.Time {
	status, schedule := v.status, v.backups.Schedule
	// BackedUp is when the last backup began, Scheduled when the last scheduled one finished, and Rescheduled when
	// the schedule or its repository last changed.
	due := v.nextBackupAfter(latest(v.pv.CreationTimestamp.Time, status.Rescheduled, status.Scheduled, status.BackedUp))
	lastDuration := min(max(status.Scheduled.Sub(status.BackedUp), 0), 2*longestTransfer) // bounded, because a clock can have been wrong
	// The backup gets a grace period, plus as much time as the last one took.
	interval := schedule.Next(due).Sub(due)
	return due.Add(gracePeriod(interval) + lastDuration)
}

// checkWritable returns an error if the repository that secret defines cannot take backups. secret can be nil.
func checkWritable(name string, secret *corev1.Secret) error {
	switch {
	case secret == nil:
		return persistent.NoRepository(name)
	case persistent.RepositoryStatusOf(secret).ReadOnly:
		return fmt.Errorf("repository %s is read-only: add it again without --read-only, or back up to another", name)
	}
	return nil
}

func (v *volume) checkRepository(name string) error {
	return checkWritable(name, repositoriesIn(v.hub)(name))
}

// recordBackupError stores the error of a backup to the schedule's repository, so that it outlasts
// a change of leader. What checkRepository finds is not stored, because it ends without a backup.
func (v *volume) recordBackupError(repository string, err error) {
	if v.backups.Schedule != nil && repository == v.backups.Repository && v.checkRepository(repository) == nil {
		v.status.BackupError = fmt.Sprintf("%.800s", err) // at most 800 characters
	}
}

// backupError returns why the last backup failed or the next one will, or "".
func (v *volume) backupError() string {
	if err := v.checkRepository(v.backups.Repository); err != nil {
		return err.Error()
	}
	return v.status.BackupError
}

// expectsBackups is false while the volume is unavailable, which is then the problem to report.
func (v *volume) expectsBackups() bool {
	return v.backups.Schedule != nil && v.diskReachable()
}

// explainBackup returns nil unless scheduled backups fail or are overdue.
func (v *volume) explainBackup(now time.Time) *messages.Reason {
	if !v.expectsBackups() {
		return nil
	}
	last := lastBackupText(v.lastBackupTime())
	retry := phrase.AdminCommand("troupe volume backup " + v.commandArguments())
	if text := v.backupError(); text != "" {
		r := why.Stuck(catalog.BackupFailed, "cannot be backed up: %s; %s. After you correct the cause, test it with %s", text, last, retry)
		if v.backsUpAutomatically() {
			why.Append(r, `. Without a schedule, it is backed up daily with a pause of at most %s. To allow a longer one, set its annotation `+
				`troupe.sh/longest-pause, or choose a quiet time with troupe.sh/backup-schedule; the schedule "never" turns its backups off`, v.backups.Pause)
		}
		if op := v.taskByKind[backingUp]; op != nil {
			r.NextTry = why.Time(op.nextAttempt)
		}
		return r
	}
	if deadline := v.backupDeadline(); !now.Before(deadline) {
		return why.Since(why.Stuck(catalog.BackupOverdue, "is overdue for a backup, and %s: check that repository %s responds and that the pods' backup hooks finish, then run %s",
			last, v.backups.Repository, retry), deadline, time.Time{})
	}
	return nil
}

func (v *volume) lastBackupTime() time.Time { return v.status.LastBackupTime(repositoriesIn(v.hub)) }

func lastBackupText(t time.Time) string {
	if t.IsZero() {
		return "no backup has succeeded yet"
	}
	return "the last successful backup is from " + formatTime(t)
}
