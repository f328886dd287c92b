package backupmaintenance

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/maintenance"
	"github.com/troupe-sh/troupe/internal/repolock"
)

// target is a Kopia repository that needs maintenance.
type target struct {
	secret *corev1.Secret // defines its location
	holder api.Object     // stores the record
	record maintenance.Record
	lock   string

	// For a PVC's repository:
	volumeNode string
	backedUp   time.Time
}

func newTarget(secret *corev1.Secret, path string, holder api.Object, lock string) target {
	t := target{secret: secret, holder: holder, lock: lock}
	t.record.Repository = maintenance.Repository{Location: persistent.LocationOf(secret), Path: path}
	for _, r := range maintenance.RecordsOf(holder) {
		if r.Repository == t.record.Repository {
			t.record = r
		}
	}
	return t
}

// findTargets returns the writable repositories to which the state or an existing volume has been backed up.
func findTargets(hub *journal.Hub) (all []target) {
	secrets := writableLocations(hub)
	if len(secrets) == 0 {
		return nil
	}
	for _, s := range secrets {
		if persistent.RepositoryStatusOf(s).Initialized {
			all = append(all, newTarget(s, persistent.StatePath, s, repolock.State), newTarget(s, persistent.ImagesPath, s, repolock.State))
		}
	}
	for _, pv := range journal.MustList[*corev1.PersistentVolume](hub, "") {
		all = append(all, targetsOfVolume(pv, secrets)...)
	}
	// The volumes of a deleted PVC and of its successor share a repository. The one with the latest backup counts.
	slices.SortStableFunc(all, func(a, b target) int { return b.backedUp.Compare(a.backedUp) })
	seen := map[maintenance.Repository]bool{}
	return slices.DeleteFunc(all, func(t target) bool {
		isDuplicate := seen[t.record.Repository]
		seen[t.record.Repository] = true
		return isDuplicate
	})
}

func writableLocations(hub *journal.Hub) (all []*corev1.Secret) {
	for _, r := range hub.List(api.Secrets, metav1.NamespaceSystem) {
		if !strings.HasPrefix(r.Key.Name, persistent.RepositoryPrefix) {
			continue
		}
		if s := journal.MustDecode[*corev1.Secret](r); !persistent.RepositoryStatusOf(s).ReadOnly {
			all = append(all, s)
		}
	}
	return all
}

func targetsOfVolume(pv *corev1.PersistentVolume, secrets []*corev1.Secret) (all []target) {
	claim := persistent.ClaimOf(pv)
	hasBackups := persistent.Ours(pv) || persistent.HostPathOf(pv) != nil
	if !hasBackups || claim == "" {
		return nil
	}
	secretOf := func(name string) *corev1.Secret {
		if i := slices.IndexFunc(secrets, func(s *corev1.Secret) bool { return persistent.RepositoryName(s) == name }); i >= 0 {
			return secrets[i]
		}
		return nil
	}
	status, _ := persistent.StatusOf(pv) // the volume's actor reports the error
	for _, b := range status.LastBackups(secretOf) {
		// The location can differ from that of the backup: its directory may have been moved to another node.
		if secret := secretOf(b.Repository); secret != nil {
			t := newTarget(secret, claim, pv, claim)
			t.volumeNode, t.backedUp = status.Node, b.Time
			all = append(all, t)
		}
	}
	return all
}
