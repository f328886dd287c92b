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
				row := make([]cell, 4) // empty for a volume that Troupe does not manage
				if v := d.volume(c); v != nil {
					row = []cell{lastBackup(v), {Text: p.volumeOption(c, "troupe.sh/backup-schedule", "backupSchedule", "never")}, {Text: p.backupRepository(c)}, standbyCopy(v)}
				}
				rows = append(rows, row)
			}
			return rows
		},
	}
	l := claims.page(p, r, p.Hub.KindFor(api.Claims)).Body.(list)
	l.Table.Caption = "Backups"
	if p.Hub.viewer.CanList(api.Secrets, metav1.NamespaceSystem) {
		l.Below = []table{p.repositories()}
	}
	return view{"list", l.Table.Caption, l}
}

func (p *Page) backupRepository(c *corev1.PersistentVolumeClaim) string {
	return p.volumeOption(c, "troupe.sh/backup-to", "backupTo", persistent.DefaultRepository)
}

// volumeOption returns a PVC's annotation, or else the StorageClass parameter that its volume records.
func (p *Page) volumeOption(c *corev1.PersistentVolumeClaim, annotation, parameter, fallback string) string {
	if text := c.Annotations[annotation]; text != "" {
		return abbreviate(text, 100)
	}
	volume := journal.GetOrSkip[*corev1.PersistentVolume](p.Hub, "", c.Spec.VolumeName)
	if volume == nil {
		return "not set on the PVC"
	}
	status, _ := persistent.StatusOf(volume) // another provisioner's volume has no parameters
	return cmp.Or(status.Parameters[parameter], fallback)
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
