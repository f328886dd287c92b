package dashboard

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	reasonview "github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const notBackedUp = "not backed up"

// hostPathsOf returns the writable host paths of a workload or a pod.
func hostPathsOf(o api.Object) []string {
	if spec, _ := api.PodSpecOf(o); spec != nil {
		return volumepolicy.WritableHostPaths(spec)
	}
	return nil
}

// hostBackups tells when host paths were backed up. Like the backups of a PVC, that is for everyone who sees the workload.
type hostBackups struct {
	records      []volumepolicy.HostRecord
	repositories []*corev1.Secret
}

func (p *Page) hostBackups() hostBackups {
	all := p.Hub.view.Public()
	named := func(records []*journal.Record, isSelected func(string) bool) []*journal.Record {
		return slices.DeleteFunc(slices.Clone(records), func(r *journal.Record) bool { return !isSelected(r.Key.Name) })
	}
	return reasonview.Once(all, hostBackupsKey{}, func() hostBackups {
		isRepository := func(name string) bool { return strings.HasPrefix(name, persistent.RepositoryPrefix) }
		return hostBackups{
			volumepolicy.HostRecordsIn(journal.DecodeAllOrSkip[*corev1.PersistentVolume](named(all.List(api.Volumes, ""), persistent.IsHostPathRecord))),
			journal.DecodeAllOrSkip[*corev1.Secret](named(all.List(api.Secrets, metav1.NamespaceSystem), isRepository)),
		}
	})
}

type hostBackupsKey struct{}

// last returns the last backup of a host path of a workload or a pod, and its time, which is zero if there is none.
func (b hostBackups) last(o api.Object, path string) (cell, time.Time) {
	spec, _ := api.PodSpecOf(o)
	r, _ := volumepolicy.RecordOf(b.records, o.GetNamespace(), cmp.Or(spec.NodeName, composelabels.PinnedNode(spec)), path)
	if r == nil {
		return cell{Text: notBackedUp}, time.Time{}
	}
	exemption := r.Backups(b.repositories).Exemption()
	switch at := r.Status.LastBackupTime(persistent.RepositoriesIn(b.repositories)); {
	case !at.IsZero():
		return cell{Text: age(at) + " ago", More: exemption}, at
	case exemption != "":
		return cell{Text: notBackedUp, More: exemption}, at
	}
	return cell{Text: "never"}, time.Time{}
}

func (p *Page) hostPathItems(o api.Object) []cell {
	return limitedCells(hostPathsOf(o), func(path string) cell {
		last, at := p.hostBackups().last(o, path)
		if at.IsZero() {
			return cell{Text: abbreviate(path, 200), More: notBackedUp}
		}
		return cell{Text: abbreviate(path, 200), More: "backed up " + last.Text}
	})
}

// withHostPaths adds the oldest backup of the host paths of an app's workloads to that of its PVCs.
func (p *Page) withHostPaths(ofClaims cell, workloads []api.Object) cell {
	var times []time.Time
	for _, o := range workloads {
		for _, path := range hostPathsOf(o) {
			_, at := p.hostBackups().last(o, path)
			times = append(times, at)
		}
	}
	if len(times) == 0 {
		return ofClaims
	}
	text, remark := notBackedUp, "host paths are "+notBackedUp
	if oldest := slices.MinFunc(times, time.Time.Compare); !oldest.IsZero() {
		text = age(oldest) + " ago"
		remark = "host paths: " + text
	}
	if ofClaims.empty() {
		return cell{Text: text, More: "host paths"}
	}
	ofClaims.More = remark
	return ofClaims
}

// hostPathBackups returns the table of the workloads' writable host paths.
func (p *Page) hostPathBackups() table {
	t := table{Caption: "Writable host paths", Columns: []column{{Name: "Path"}, {Name: "Workload"}, {Name: "Last backup"}}}
	byApp := p.workloadsByApp()
	for _, id := range slices.SortedFunc(maps.Keys(byApp), compareApps) {
		for _, o := range byApp[id] {
			for _, path := range hostPathsOf(o) {
				workload := cell{Text: o.GetName(), Link: linkTo(api.KeyOf(o)), More: o.GetNamespace()}
				last, _ := p.hostBackups().last(o, path)
				t.Rows = append(t.Rows, []cell{{Text: abbreviate(path, 200)}, workload, last})
			}
		}
	}
	return t
}
