package persistent

import (
	"bytes"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// SameKey reports whether two repositories have the same encryption key.
func SameKey(a, b *corev1.Secret) bool {
	return bytes.Equal(bytes.TrimSpace(a.Data[Key]), bytes.TrimSpace(b.Data[Key]))
}

// RestoredName returns the name of a repository's Secret after the restore of a snapshot with the repositories in
// saved. The repository replaces the saved one with the same key, to which the restored PVCs refer. It never
// replaces another key.
func RestoredName(repository *corev1.Secret, saved []*corev1.Secret) string {
	var sameKey, otherKey []string
	for _, s := range saved {
		if SameKey(s, repository) {
			sameKey = append(sameKey, s.Name)
		} else {
			otherKey = append(otherKey, s.Name)
		}
	}
	if len(sameKey) == 1 {
		return sameKey[0]
	}
	name := repository.Name
	for slices.Contains(otherKey, name) {
		name += "-restored"
	}
	return name
}
