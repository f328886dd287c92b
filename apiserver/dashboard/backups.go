package dashboard

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// listBackups is the page of the last backups of PVCs and of the cluster state. It opens no
// repository, because it is refreshed every few seconds.
func (p *Page) listBackups(r *http.Request) view {
	claims := listing[*corev1.PersistentVolumeClaim]{
		name:       backupsPage,
		columns:    []column{{Name: "Last backup"}, {Name: "Schedule"}, {Name: "Repository"}, {Name: "Standby copy"}},
		searchable: func(c *corev1.PersistentVolumeClaim) []string { return []string{p.backupRepository(c)} },
		hint:       "repository",
		cells: func(ctx context.Context, shown []*corev1.PersistentVolumeClaim) (rows [][]cell) {
			d := p.claimDetails(ctx, shown)
			for _, c := range shown {
				v := d.volume(c)
				rows = append(rows, []cell{d.lastBackup(c), backupSchedule(v), {Text: v.GetBackupRepository()}, standbyCopy(v)})
			}
			return rows
		},
	}
	l := claims.page(p, r, p.Hub.KindFor(api.Claims)).Body.(list)
	l.Table.Caption = "Backups"
	if paths := p.hostPathBackups(); len(paths.Rows) > 0 {
		l.Below = append(l.Below, paths)
	}
	if p.Hub.viewer.CanList(api.Secrets, metav1.NamespaceSystem) {
		l.Below = append(l.Below, p.repositories())
	}
	return view{"list", l.Table.Caption, l}
}

func backupSchedule(v *messages.VolumeSummary) cell {
	if v.GetBackupExemption() != "" {
		return cell{Text: "none", More: v.BackupExemption}
	}
	return cell{Text: abbreviate(v.GetBackupSchedule(), 100)}
}

// backupRepository returns a PVC's repository, as far as the user can read it without a query.
func (p *Page) backupRepository(c *corev1.PersistentVolumeClaim) string {
	volume := journal.GetOrSkip[*corev1.PersistentVolume](p.Hub, "", c.Spec.VolumeName)
	if volume == nil || !persistent.Ours(volume) {
		return c.Annotations[persistent.BackupToAnnotation]
	}
	status, _ := persistent.StatusOf(volume) // the volume's actor reports the error
	return status.Repository()
}

// repositories returns the table of backup repositories. It omits their locations, which are values of Secrets.
func (p *Page) repositories() table {
	t := table{
		Caption: "Backups of the cluster state", Empty: `No repository. Create one with "troupe volume repository".`,
		Columns: []column{{Name: "Repository"}, {Name: "Last backup", Class: "nowrap"}, {Name: "Last error", Class: "status"}},
	}
	records := slices.DeleteFunc(p.Hub.List(api.Secrets, metav1.NamespaceSystem), func(r *journal.Record) bool {
		return !strings.HasPrefix(r.Key.Name, persistent.RepositoryPrefix)
	})
	for _, secret := range journal.DecodeAllOrSkip[*corev1.Secret](records) {
		if secret.Type != persistent.RepositoryType {
			continue
		}
		status := persistent.RepositoryStatusOf(secret)
		last := cell{Text: "never"}
		var failure cell
		if !status.StateBackedUp.IsZero() {
			last = timeCell(status.StateBackedUp)
		}
		if cause := cmp.Or(status.StateError, status.ImagesError); cause != "" {
			failure = stateCell(state{Level: levelPoor, Word: "Failed", Why: cause})
		}
		t.Rows = append(t.Rows, []cell{{Text: persistent.RepositoryName(secret)}, last, failure})
	}
	return t
}
