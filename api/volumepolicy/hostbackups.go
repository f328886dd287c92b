package volumepolicy

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/persistent"
)

// HostRecord is a host path that a PersistentVolume records.
type HostRecord struct {
	*persistent.HostPath
	Volume *corev1.PersistentVolume
	Status persistent.Status
}

// HostRecordsIn returns the readable records among the volumes, sorted by path. A directory precedes the files in it.
func HostRecordsIn(volumes []*corev1.PersistentVolume) (all []HostRecord) {
	for _, v := range volumes {
		if h := persistent.HostPathOf(v); h != nil && v.DeletionTimestamp == nil {
			if status, err := persistent.StatusOf(v); err == nil {
				all = append(all, HostRecord{h, v, status})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b HostRecord) int { return len(a.Files) - len(b.Files) })
	slices.SortStableFunc(all, func(a, b HostRecord) int { return strings.Compare(a.Root(), b.Root()) })
	return all
}

// Namespace returns the namespace of the record's project.
func (r HostRecord) Namespace() string { return r.Volume.Spec.ClaimRef.Namespace }

// Name returns what takes the place of a PVC's name.
func (r HostRecord) Name() string { return r.Volume.Spec.ClaimRef.Name }

// Backups returns the record's policy. Its annotations are those of a PVC.
func (r HostRecord) Backups(repositories []*corev1.Secret) BackupPolicy {
	o, _ := OptionsOf(nil, r.Volume.Annotations) // the volume's actor reports the error
	p := o.Backups(persistent.ClaimOf(r.Volume), r.Status.DefaultRepository, persistent.RepositoriesIn(repositories))
	holdsOwnData := r.HoldsAgentData || slices.ContainsFunc(repositories, r.holds)
	if holdsOwnData && !r.Requested && p.Mode != BackupsNever {
		return BackupPolicy{Mode: BackupsOfOwnData, Repository: p.Repository, Pause: o.LongestPause}
	}
	return p
}

func (r HostRecord) holds(repository *corev1.Secret) bool {
	directory, isOnNode := strings.CutPrefix(persistent.LocationOf(repository), r.Status.Node+":")
	return isOnNode && r.Contains(path.Clean(directory))
}

// RecordOf returns the innermost record that has the source of a bind mount in a namespace. optedOut is set if the record
// only lists it as left out. An empty node matches any.
func RecordOf(records []HostRecord, namespace, node, source string) (_ *HostRecord, optedOut bool) {
	for _, r := range slices.Backward(records) {
		if r.Namespace() != namespace || node != "" && r.Status.Node != node {
			continue
		}
		if slices.Contains(r.Mounts, source) || r.Contains(source) {
			return &r, false
		}
		optedOut = optedOut || slices.ContainsFunc(r.Except, func(file string) bool { return path.Join(r.Root(), file) == source })
	}
	return nil, optedOut
}
