package persistent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// BackupRecord is a volume's last backup in one repository.
type BackupRecord struct {
	Repository string    `json:"repository"`
	Location   string    `json:"location"` // of the repository at that time
	Time       time.Time `json:"time"`
}

// Node returns the node that stores the backup, or "" for a bucket.
func (b BackupRecord) Node() string { return NodeOf(b.Location) }

// Repositories returns the Secret of a repository, or nil.
type Repositories func(name string) *corev1.Secret

// RepositoriesIn returns the [Repositories] that a list of Secrets defines.
func RepositoriesIn(all []*corev1.Secret) Repositories {
	return func(name string) *corev1.Secret {
		if i := slices.IndexFunc(all, func(s *corev1.Secret) bool { return RepositoryName(s) == name }); i >= 0 {
			return all[i]
		}
		return nil
	}
}

// NamedRepository returns the repository that the volume's PVC or StorageClass names, or "".
func (s Status) NamedRepository() string {
	return strings.TrimSpace(cmp.Or(s.Annotations[BackupToAnnotation], s.Parameters[BackupToParameter]))
}

// Repository returns the name of the volume's own backup repository.
func (s Status) Repository() string {
	return cmp.Or(s.NamedRepository(), s.DefaultRepository, DefaultRepository)
}

// LastBackups returns the last backup in each repository, newest first. Earlier releases recorded
// only the time, in which case the backup is assumed to be in the PVC's own repository.
func (s Status) LastBackups(repositories Repositories) []BackupRecord {
	if len(s.Backups) > 0 || s.BackedUp.IsZero() {
		return s.Backups
	}
	if secret := repositories(s.Repository()); secret != nil {
		return []BackupRecord{{Repository: s.Repository(), Location: LocationOf(secret), Time: s.BackedUp}}
	}
	return nil
}

// IsCurrent reports whether b's repository still exists, and at the location that b was written to.
func (b BackupRecord) IsCurrent(repositories Repositories) bool {
	secret := repositories(b.Repository)
	return secret != nil && LocationOf(secret) == b.Location
}

func (s Status) currentBackups(repositories Repositories) []BackupRecord {
	return slices.DeleteFunc(slices.Clone(s.LastBackups(repositories)), func(b BackupRecord) bool { return !b.IsCurrent(repositories) })
}

// LastBackupTime returns the time of the newest backup that [BackupRecord.IsCurrent], or zero. Show it to users instead
// of BackedUp.
func (s Status) LastBackupTime(repositories Repositories) time.Time {
	if all := s.currentBackups(repositories); len(all) > 0 {
		return all[0].Time
	}
	return time.Time{}
}

// RecordBackup notes a successful backup.
func (s *Status) RecordBackup(b BackupRecord, repositories Repositories) {
	others := slices.DeleteFunc(slices.Clone(s.LastBackups(repositories)), func(old BackupRecord) bool { return old.Repository == b.Repository })
	s.BackedUp = b.Time
	s.Backups = append([]BackupRecord{b}, others...)
}

// BackupWarning is not empty if the volume has backups and all are on the node that has its data.
func (s Status) BackupWarning(repositories Repositories) string {
	all := s.currentBackups(repositories)
	if len(all) == 0 || slices.ContainsFunc(all, func(b BackupRecord) bool { return b.Node() != s.Node }) {
		return ""
	}
	return fmt.Sprintf("its only backups are on its own node %s and would be lost with it: back up to a repository on another node or in S3", s.Node)
}
