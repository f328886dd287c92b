package volumepolicy

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/robfig/cron/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
)

// This file decides whether, where and when data is backed up. An automatic backup is the daily one that data gets
// without a schedule of its own.

const (
	// AutomaticPause is the default limit of an automatic backup's pause. A longer one can make a replicated database
	// elect a new leader.
	AutomaticPause = 3 * time.Second

	// newDataDelay and attachedDelay leave time to restore. Otherwise the newest backup could be of an empty volume.
	newDataDelay  = time.Hour
	attachedDelay = 12 * time.Hour

	day = 24 * time.Hour
)

// DefaultRepository returns the repository for data that names none: the one named default, or else the oldest. It
// skips read-only repositories, and returns "" if none remains. forSnapshots is the setting snapshots.repository,
// which reserves any repository other than the one named default.
func DefaultRepository(all []*corev1.Secret, forSnapshots string) string {
	usable := slices.DeleteFunc(slices.Clone(all), func(s *corev1.Secret) bool {
		name := persistent.RepositoryName(s)
		isReserved := name == forSnapshots && name != persistent.DefaultRepository
		return isReserved || persistent.RepositoryStatusOf(s).ReadOnly
	})
	if secret := persistent.StateRepository(usable); secret != nil {
		return persistent.RepositoryName(secret)
	}
	return ""
}

// BackupMode is why data is backed up regularly, or why it is not.
type BackupMode uint8

// The modes.
const (
	BackupsWithoutRepository BackupMode = iota // the cluster has no [DefaultRepository]
	BackupsAutomatic
	BackupsScheduled // the user has set a schedule
	BackupsNever     // the user has set the schedule "never"
	BackupsEphemeral // the data is deleted with its pod
	BackupsReadOnly  // the user has named a read-only repository
	BackupsOfOwnData // a host path contains a repository or the agent's data, and has not opted in
)

// BackupPolicy is how a volume or a directory is backed up.
type BackupPolicy struct {
	Mode         BackupMode
	Repository   string        // also for requested backups; it may not exist
	Schedule     cron.Schedule // nil unless Mode is BackupsAutomatic or BackupsScheduled
	ScheduleText string        // describes Schedule
	Pause        time.Duration // how long a backup on Schedule may pause pods
}

// Backups returns the policy for data with the options o. subject, such as NAMESPACE/NAME, selects the time of day.
// defaultRepository is the result of [DefaultRepository].
func (o Options) Backups(subject, defaultRepository string, repositories persistent.Repositories) BackupPolicy {
	p := BackupPolicy{Repository: cmp.Or(o.BackupTo, defaultRepository, persistent.DefaultRepository), Pause: o.LongestPause}
	switch {
	case o.BackupSchedule != nil:
		p.Mode, p.Schedule, p.ScheduleText = BackupsScheduled, o.BackupSchedule, o.backupScheduleText
	case o.backupScheduleText == Never:
		p.Mode = BackupsNever
	case defaultRepository == "":
		p.Mode = BackupsWithoutRepository
	case isReadOnly(repositories(p.Repository)):
		p.Mode = BackupsReadOnly
	default:
		daily := dailyScheduleOf(subject)
		p.Mode, p.Schedule, p.ScheduleText = BackupsAutomatic, daily, daily.String()
		if !o.pauseIsSet {
			p.Pause = AutomaticPause
		}
	}
	return p
}

func isReadOnly(repository *corev1.Secret) bool {
	return repository != nil && persistent.RepositoryStatusOf(repository).ReadOnly
}

// BackupsOf returns the policy of a PVC whose built-in volume has the status s.
func BackupsOf(claim *corev1.PersistentVolumeClaim, s persistent.Status, repositories persistent.Repositories) BackupPolicy {
	o, _ := OptionsOf(s.Parameters, claim.Annotations) // the API has validated both
	p := o.Backups(claim.Namespace+"/"+claim.Name, s.DefaultRepository, repositories)
	owner := metav1.GetControllerOf(claim)
	isEphemeral := owner != nil && owner.Kind == "Pod"
	if isEphemeral && p.Mode != BackupsScheduled {
		return BackupPolicy{Mode: BackupsEphemeral, Repository: p.Repository, Pause: o.LongestPause}
	}
	return p
}

// Exemption returns why the data has no regular backups, or "" if it has.
func (p BackupPolicy) Exemption() string {
	switch p.Mode {
	case BackupsWithoutRepository:
		return "no writable repository takes the backups of volumes"
	case BackupsNever:
		return `its backup schedule is "never"`
	case BackupsEphemeral:
		return "it is an ephemeral volume"
	case BackupsOfOwnData:
		return "it contains a backup repository or Troupe's data, and its mount does not set x-troupe.backup"
	case BackupsReadOnly:
		return "its repository " + p.Repository + " is read-only"
	}
	return ""
}

// AutomaticBackupsBegin returns the time before which data that was created at the given time gets no automatic
// backup. repository can be nil.
func AutomaticBackupsBegin(created time.Time, repository *corev1.Secret) time.Time {
	begin := created.Add(newDataDelay)
	if repository == nil {
		return begin
	}
	if attached := persistent.RepositoryStatusOf(repository).Attached.Add(attachedDelay); attached.After(begin) {
		return attached
	}
	return begin
}

// dailySchedule is due each day at this offset from midnight UTC.
type dailySchedule time.Duration

// dailyScheduleOf spreads the subjects evenly over the day, even if their names are similar.
func dailyScheduleOf(subject string) dailySchedule {
	sum := sha256.Sum256([]byte(subject))
	seconds := binary.BigEndian.Uint64(sum[:]) % uint64(day/time.Second)
	return dailySchedule(time.Duration(seconds) * time.Second)
}

// String implements [fmt.Stringer].
func (s dailySchedule) String() string {
	return time.Time{}.Add(time.Duration(s)).Format("daily at 15:04 UTC")
}

// Next implements [cron.Schedule].
func (s dailySchedule) Next(after time.Time) time.Time {
	next := after.Truncate(day).Add(time.Duration(s))
	if next.After(after) {
		return next
	}
	return next.Add(day)
}
