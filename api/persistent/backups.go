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

// Repository returns the name of the volume's own backup repository.
func (s Status) Repository() string {
	return strings.TrimSpace(cmp.Or(s.Annotations[BackupToAnnotation], s.Parameters[BackupToParameter], DefaultRepository))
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

// RecordBackup notes a successful backup.
func (s *Status) RecordBackup(b BackupRecord, repositories Repositories) {
	others := slices.DeleteFunc(slices.Clone(s.LastBackups(repositories)), func(old BackupRecord) bool { return old.Repository == b.Repository })
	s.BackedUp = b.Time
	s.Backups = append([]BackupRecord{b}, others...)
}

// BackupWarning is not empty if the volume has backups and all are on the node that has its data.
func (s Status) BackupWarning(repositories Repositories) string {
	all := s.LastBackups(repositories)
	if len(all) == 0 || slices.ContainsFunc(all, func(b BackupRecord) bool { return b.Node() != s.Node }) {
		return ""
	}
	return fmt.Sprintf("its only backups are on its own node %s and would be lost with it: back up to a repository on another node or in S3", s.Node)
}
