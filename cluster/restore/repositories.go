package restore

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// mergeRepositories keeps the present backup repositories with their locations, credentials and read-only
// settings, and adds those that only the snapshot has. No encryption key is lost.
func mergeRepositories(r *restoration, restored, present objects) {
	saved, kept := secretsIn(restored), objects{}
	var others []*corev1.Secret
	for _, s := range secretsIn(present) {
		wasWritable := func(old *corev1.Secret) bool { return persistent.SameKey(old, s) && !isReadOnly(old) }
		r.rehearsal = r.rehearsal || isReadOnly(s) && slices.ContainsFunc(saved, wasWritable)
		if persistent.RestoredName(s, saved) == s.Name {
			kept[api.KeyOf(s)] = s
		} else {
			others = append(others, s)
		}
	}
	for _, s := range others {
		renamed := s.DeepCopy()
		renamed.Name = persistent.RestoredName(s, saved)
		if kept[api.KeyOf(renamed)] != nil { // several repositories can have the same key
			for renamed.Name = s.Name; kept[api.KeyOf(renamed)] != nil || restored[api.KeyOf(renamed)] != nil; {
				renamed.Name += "-restored"
			}
		}
		if kept[api.KeyOf(renamed)] = renamed; renamed.Name != s.Name {
			r.warn("repository %s is now named %s, to match the snapshot's repositories", persistent.RepositoryName(s), persistent.RepositoryName(renamed))
		}
	}
	for _, s := range saved {
		key := api.KeyOf(s)
		if kept[key] == nil {
			restored[key] = r.adaptRepository(s, secretsIn(present))
			continue
		}
		// State snapshots go to the oldest repository by default, which must remain the same one.
		replacement := kept[key].(*corev1.Secret).DeepCopy()
		replacement.CreationTimestamp = s.CreationTimestamp
		kept[key] = replacement
	}
	maps.Copy(restored, kept)
}

// adaptRepository returns a repository that only the snapshot has. It becomes read-only in a rehearsal, or if its
// location is read-only.
func (r *restoration) adaptRepository(s *corev1.Secret, present []*corev1.Secret) *corev1.Secret {
	name, status := persistent.RepositoryName(s), persistent.RepositoryStatusOf(s)
	if node := persistent.NodeOf(status.Location); node != "" && !r.hasNode(node) {
		r.warn(`repository %s is on node %s, which is not in this cluster: join that node, or run "troupe volume repository %[1]s LOCATION"`, name, node)
	}
	protectsLocation := func(p *corev1.Secret) bool { return isReadOnly(p) && persistent.LocationOf(p) == status.Location }
	if !status.ReadOnly && (r.rehearsal || slices.ContainsFunc(present, protectsLocation)) {
		s, status.ReadOnly = s.DeepCopy(), true
		persistent.SetRepositoryStatus(s, status)
		r.warn(`repository %s is now read-only: if no other cluster uses it, run "troupe volume repository %[1]s %s" to resume backups`, name, status.Location)
	}
	return s
}

func isReadOnly(repository *corev1.Secret) bool {
	return persistent.RepositoryStatusOf(repository).ReadOnly
}

func secretsIn(all objects) (secrets []*corev1.Secret) {
	for _, key := range all.sortedKeys() {
		secrets = append(secrets, all[key].(*corev1.Secret))
	}
	return secrets
}
