package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// volumeRow is a row of "troupe volume ls": a PVC, or retained or orphaned data of a former PVC. A disk
// is one copy of a volume's data on a node. It is orphaned if no PersistentVolume refers to it.
type volumeRow struct {
	Namespace string    `json:"namespace"`
	Claim     string    `json:"claim"`
	Status    string    `json:"status"`
	Volume    string    `json:"volume,omitempty"`
	Node      string    `json:"node,omitempty"`
	Path      string    `json:"path,omitempty"`
	Size      int64     `json:"size"`
	Used      *int64    `json:"used,omitempty"`
	Available *int64    `json:"available,omitempty"`
	Pods      []string  `json:"pods,omitempty"`
	BackedUp  time.Time `json:"backedUp,omitzero"`
	CopyOn    string    `json:"copyOn,omitempty"`
	Copied    time.Time `json:"copied,omitzero"`
	KeptUntil time.Time `json:"keptUntil,omitzero"`
	Warning   string    `json:"warning,omitempty"`

	KeptSince        time.Time             `json:"keptSince,omitzero"`
	KeptReason       persistent.KeptReason `json:"keptReason,omitempty"`
	EarlierNamespace bool                  `json:"earlierNamespace,omitempty"`

	disk *messages.Disk // of orphaned data
	lost bool           // the data was kept, but no node has it any more
}

func (v *volumes) newList() *cobra.Command {
	var format string
	var allNamespaces, all bool
	cmd := &cobra.Command{
		Use: "ls", Short: "List PVCs with their usage, pods and last backup, and the retained data of deleted PVCs", Args: cobra.NoArgs,
		RunE: v.run(func(ctx context.Context, _ []string) error {
			if allNamespaces {
				v.namespace = metav1.NamespaceAll
			}
			rows, err := v.rows(ctx)
			switch {
			case err != nil:
				return err
			case format != "" && format != "wide":
				return output.Value(v.Out, format, map[string]any{"items": append([]volumeRow{}, rows...)})
			case len(rows) == 0:
				fmt.Fprintln(v.ErrOut, "No PVCs found in "+cmp.Or(v.namespace, "any")+" namespace.")
				return nil
			}
			var omitted string
			if !all {
				rows, omitted = withoutOldConfiguration(rows)
			}
			table := [][]string{{"NAMESPACE", "CLAIM", "STATUS", "NODE", "SIZE", "USED", "PODS", "BACKUP", "COPY", "VOLUME", "PATH"}}
			for _, r := range rows {
				table = append(table, r.cells())
			}
			for i := range table {
				if format != "wide" {
					table[i] = table[i][:len(table[i])-2]
				}
				if !allNamespaces {
					table[i] = table[i][1:]
				}
			}
			table[0] = append(table[0], "KEPT", "REASON")
			for i, r := range rows {
				table[i+1] = append(table[i+1], r.keptCells()...)
			}
			err = output.Table(v.Out, table)
			fmt.Fprint(v.ErrOut, omitted)
			for _, r := range rows {
				v.warnAboutPVC(r.Namespace, r.Claim, r.Warning)
			}
			return err
		}),
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: wide, json or yaml")
	cmd.Flags().BoolVarP(&allNamespaces, "all-namespaces", "A", false, "List the PVCs of all namespaces")
	cmd.Flags().BoolVar(&all, "all", false, "Also list the old copies of configuration that \"troupe compose up\" has replaced. JSON and YAML always have them")
	return cmd
}

func (r volumeRow) cells() []string {
	var used, backup, standby string
	if r.Used != nil {
		usable := persistent.UsableSize(r.Size, *r.Used, r.Available)
		used = fmt.Sprintf("%s (%d%%)", output.BinarySize(*r.Used), (*r.Used*100+usable-1)/usable) // rounded up, as by df
	}
	if !r.BackedUp.IsZero() {
		backup = duration.HumanDuration(time.Since(r.BackedUp)) + " ago"
	}
	if r.Copied.Unix() == 0 { // the standby copy was rolled back
		standby = "unknown age on " + r.CopyOn
	} else if !r.Copied.IsZero() {
		standby = duration.HumanDuration(time.Since(r.Copied)) + " ago on " + r.CopyOn
	}
	if !r.KeptUntil.IsZero() {
		r.Status += ", kept " + duration.HumanDuration(max(time.Until(r.KeptUntil), 0))
	}
	cells := []string{r.Namespace, r.Claim, r.Status, r.Node, output.BinarySize(r.Size), used, strings.Join(r.Pods, ","), backup, standby, r.Volume, r.Path}
	for i := range cells {
		cells[i] = cmp.Or(cells[i], "-")
	}
	return cells
}

// rows returns a row for each PVC of the namespace, and for the data that no PVC is bound to.
func (v *volumes) rows(ctx context.Context) (rows []volumeRow, err error) {
	rowsByVolume, err := v.authorizedRows(ctx)
	if err != nil {
		return nil, err
	}
	if err := v.describeKeptData(ctx, rowsByVolume); err != nil {
		return nil, err
	}
	pods, err := v.podsByPVC(ctx)
	if err != nil {
		return nil, err
	}
	for pvc, err := range v.pvcs().All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return nil, err
		}
		r, ours := rowsByVolume[pvc.Spec.VolumeName]
		if ours && pvc.Status.Phase == corev1.ClaimBound {
			delete(rowsByVolume, r.Volume)
		} else {
			r = volumeRow{
				Namespace: pvc.Namespace, Claim: pvc.Name, Status: string(pvc.Status.Phase), Volume: pvc.Spec.VolumeName,
				Size: cmp.Or(pvc.Status.Capacity.Storage().Value(), pvc.Spec.Resources.Requests.Storage().Value()),
			}
		}
		r.showPendingDeletion(pvc, ours)
		for _, p := range pods[pvc.Namespace+"/"+pvc.Name] {
			r.Pods = append(r.Pods, p.Name)
		}
		rows = append(rows, r)
	}
	for _, r := range rowsByVolume {
		if !r.lost && (v.namespace == metav1.NamespaceAll || r.Namespace == v.namespace) {
			rows = append(rows, r)
		}
	}
	slices.SortFunc(rows, func(a, b volumeRow) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Claim, b.Claim), a.KeptUntil.Compare(b.KeptUntil), cmp.Compare(a.Path, b.Path))
	})
	return rows, nil
}

// statusByVerb is the STATUS column of a volume with an operation in progress.
var statusByVerb = map[persistent.Verb]string{
	persistent.BackUp: "BackingUp", persistent.Restore: "Restoring", persistent.Move: "Moving",
	persistent.FailOver: "FailingOver", persistent.Adopt: "Adopting", persistent.Import: "Importing",
	persistent.Undelete: "Undeleting",
}

// volumeRows returns a row for each managed volume, by name, and for each orphaned disk, by NODE/ID.
func (v *volumes) volumeRows(ctx context.Context) (map[string]volumeRow, error) {
	disks, err := v.disksByNode(ctx, "its volume usage")
	if err != nil {
		return nil, err
	}
	secrets, err := v.allRepositories(ctx)
	if err != nil {
		return nil, err
	}
	rows, repositories := diskRows(disks), persistent.RepositoriesIn(secrets)
	volumes, err := listManagedVolumes(ctx, v.client)
	for _, pv := range volumes {
		status := pv.status
		disk := rows[status.Node+"/"+status.Disk]
		r := volumeRow{
			Status: cmp.Or(status.Trouble, string(pv.Status.Phase)), Volume: pv.Name, Node: status.Node, Path: status.Path, Size: pv.Spec.Capacity.Storage().Value(), Used: disk.Used, Available: disk.Available,
			BackedUp: status.LastBackupTime(repositories), CopyOn: status.Copy.Node, Copied: status.Copied, KeptUntil: volumepolicy.KeptUntil(pv.PersistentVolume, status),
		}
		r.Namespace, r.Claim, _ = strings.Cut(persistent.ClaimOf(pv.PersistentVolume), "/")
		r.Warning = status.BackupWarning(repositories)
		if status.Job != nil {
			r.Status = statusByVerb[status.Job.Verb]
		} else if pv.Status.Phase == corev1.VolumeReleased {
			r.Status, r.Warning = "Deleted", ""
			r.lost = volumepolicy.IsLost(status, disks)
		} else if status.Disk == "" {
			r.Warning = "it has no data until a restore or import succeeds, so no pod can use it"
		}
		if pv.DeletionTimestamp != nil && pv.Status.Phase == corev1.VolumeBound {
			r.Warning = fmt.Sprintf("volume %s is marked for deletion, so its data will not outlive the PVC", pv.Name)
		} else if pv.DeletionTimestamp != nil {
			r.Status, r.KeptUntil = terminating, time.Time{}
		}
		for _, at := range status.Places() { // the disks of a volume are not orphaned
			delete(rows, at.Node+"/"+at.Disk)
		}
		rows[pv.Name] = r
	}
	adviseAdoption(rows)
	return rows, err
}

// diskRows returns a row for each disk of each reachable node, by NODE/ID.
func diskRows(all nodeDisks) map[string]volumeRow {
	rows := map[string]volumeRow{}
	for node, list := range all {
		for _, d := range list.GetDisks() {
			r := volumeRow{Status: "Orphaned", Node: node, Path: d.Path, Size: d.Size, Used: &d.Used, Available: d.Available, disk: d}
			r.Namespace, r.Claim, _ = strings.Cut(d.Claim, "/")
			rows[node+"/"+d.Id] = r
		}
	}
	return rows
}

// podsByPVC returns the non-terminal pods that use each PVC, by NAMESPACE/NAME.
func (v *volumes) podsByPVC(ctx context.Context) (map[string][]*corev1.Pod, error) {
	all := map[string][]*corev1.Pod{}
	for p, err := range sdk.For[*corev1.Pod](v.client).Namespace(v.namespace).All(ctx, metav1.ListOptions{FieldSelector: "status.phase!=Succeeded,status.phase!=Failed"}) {
		if err != nil {
			return nil, err
		}
		for _, claim := range api.ClaimsOf(p) {
			all[p.Namespace+"/"+claim.Name] = append(all[p.Namespace+"/"+claim.Name], p)
		}
	}
	return all, nil
}

// authorizedRows is [volumes.volumeRows] for any user. A restricted user gets neither host paths nor
// orphaned data.
func (v *volumes) authorizedRows(ctx context.Context) (map[string]volumeRow, error) {
	restricted, err := v.agent.Restricted(ctx)
	if err != nil {
		return nil, err
	}
	if !restricted {
		return v.volumeRows(ctx)
	}
	summaries, err := v.client.Volumes(ctx, v.namespace)
	rows := map[string]volumeRow{}
	for _, s := range summaries {
		r := volumeRow{
			Status: cmp.Or(s.Trouble, s.Phase), Volume: s.Name, Node: s.Node, Size: s.Size, Used: s.Used, Available: s.Available, Warning: s.Warning,
			BackedUp: timeOrZero(s.BackedUp), CopyOn: s.CopyNode, Copied: timeOrZero(s.Copied), KeptUntil: timeOrZero(s.KeptUntil),
		}
		r.Namespace, r.Claim, _ = strings.Cut(s.Claim, "/")
		if s.Job != "" {
			r.Status = statusByVerb[persistent.Verb(s.Job)]
		} else if s.Phase == string(corev1.VolumeReleased) {
			r.Status, r.Warning = "Deleted", ""
		}
		rows[s.Name] = r
	}
	return rows, err
}

func timeOrZero(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}
