package persistentvolumes

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"math"
	"time"

	"github.com/robfig/cron/v3"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// diskReachable reports whether the volume has a disk on a reachable node.
func (v *volume) diskReachable() bool {
	return v.status.Disk != "" && v.checkNodes(v.status.Node) == nil
}

// runScheduledBackup backs the volume up when its cron schedule is due. Copies and backups are dated by
// their start on the leader's clock, so the data is at least that recent regardless of the node's clock.
// Schedules use UTC unless they specify a time zone.
func (v *volume) runScheduledBackup() []command.Change {
	status, policy := &v.status, v.backups
	if !v.expectsBackups() || v.backsUpAutomatically() && !v.nodeGuardsBackups() {
		return nil
	}
	last := cmp.Or(status.Scheduled, v.pv.CreationTimestamp.Time)
	planned := v.nextBackupAfter(last)
	if !v.inFuture(last) && !v.reachedOrRequeue(planned) {
		return nil
	}
	request := &messages.BackUpDisk{Scheduled: true, Keep: backupsToKeep(v.options.BackupKeep, planned, v.now)}
	// A task with another key starts without backoff, so that a corrected setting or repository is tried immediately.
	key := fmt.Sprint(status.Scheduled, policy.Mode, policy.Repository, policy.Pause, v.options.BackupKeep, settingsOf(repositoriesIn(v.hub)(policy.Repository)))
	done, op := ensureTask(&v.tasks, backingUp, key, v.backUp(policy.Repository, request))
	op.disruptive = v.backsUpAutomatically()
	if done == nil {
		return nil
	}
	status.Scheduled = v.now // when the schedule last completed a backup
	warnings := v.recordBackup(policy.Repository, op.began)
	if v.inFuture(last) {
		warnings = append(warnings, v.event(corev1.EventTypeWarning, "ClockSkew", "The backup schedule was restarted, because its last recorded time, %s, is in the future: check the servers' clocks", formatTime(last)))
	}
	return v.saveStatus(append(warnings, v.event(corev1.EventTypeNormal, "BackedUp", "A backup was written to repository %s and verified", policy.Repository))...)
}

// nextBackupAfter returns the next time of the backup schedule, which the volume must have.
func (v *volume) nextBackupAfter(last time.Time) time.Time {
	if v.backsUpAutomatically() {
		last = latest(last, v.automaticBackupsBegin())
	}
	return v.backups.Schedule.Next(last.UTC())
}

// settingsOf returns a digest of a repository's location, credentials and mode. secret can be nil.
func settingsOf(secret *corev1.Secret) [sha256.Size]byte {
	if secret == nil {
		return [sha256.Size]byte{}
	}
	return sha256.Sum256(fmt.Append(nil, secret.Data, persistent.RepositoryStatusOf(secret).ReadOnly))
}

// maxSkew is the difference between the clocks of two leaders that counts as normal.
const maxSkew = time.Minute

// inFuture reports whether the clock that recorded t was ahead of this leader's.
func (v *volume) inFuture(t time.Time) bool { return t.After(v.now.Add(maxSkew)) }

// scheduleDue reports whether a schedule that last ran at last must run again.
func (v *volume) scheduleDue(schedule cron.Schedule, last time.Time) bool {
	return v.inFuture(last) || v.reachedOrRequeue(schedule.Next(last.UTC()))
}

// backupsToKeep returns the retention for a backup that was planned for one time and runs at
// another. A clock jump and its correction each cause a backup, and neither must remove an older one.
func backupsToKeep(keep int32, planned, now time.Time) int32 {
	if keep > 0 && (now.Before(planned) || now.Sub(planned) > overdueAfter) {
		return min(keep, math.MaxInt32-2) + 2 // two more, without overflow
	}
	return keep
}
