package volume

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

func (v *volumes) newAdopt() *cobra.Command {
	var disk, class string
	cmd := v.pvcCommand(&cobra.Command{
		Use:   "adopt PVC",
		Short: "Bind a PVC to its orphaned data",
		Long: templates.LongDesc(`
			Bind a PVC to data that "troupe volume ls" lists as Orphaned. Data is orphaned by restoring a
			state snapshot that is older than the PVC or, in a rebuilt cluster, than its last move, restore or failover.

			Nothing is copied. The PVC's pods are re-created on the node that has the data, and the PVC's
			current data, if any, is kept like that of a deleted PVC. A PVC that does not exist is created.`),
	}, func(ctx context.Context, claim string) error {
		orphan, err := v.orphanOf(ctx, claim, disk)
		if err != nil {
			return err
		}
		defer output.Await(v.ErrOut, "PVC %s to be bound to its data on node %s", claim, orphan.Node)()
		r, err := v.client.AdoptVolume(ctx, v.namespace, claim, sdk.AdoptOptions{Node: orphan.Node, Disk: orphan.disk, StorageClass: class})
		if err == nil {
			fmt.Fprintf(v.Out, "%s is on %s, with the data of %s\n", claim, r.Node, orphan.disk.Id)
			v.noteKeptData()
		}
		return err
	})
	cmd.Flags().StringVar(&disk, "disk", "", "Disk to adopt, as NODE/ID, if the PVC has several orphaned disks")
	cmd.Flags().StringVar(&class, "class", persistent.DefaultClass, "StorageClass for the PVC, if it has to be created")
	return cmd
}

// orphanOf returns the orphaned disk of a PVC: the chosen one, or else the only one.
func (v *volumes) orphanOf(ctx context.Context, claim, chosen string) (volumeRow, error) {
	rows, err := v.volumeRows(ctx)
	if err != nil {
		return volumeRow{}, err
	}
	maps.DeleteFunc(rows, func(id string, r volumeRow) bool {
		otherClaim := r.Namespace != v.namespace || r.Claim != claim
		notChosen := chosen != "" && id != chosen
		return r.disk == nil || otherClaim || notChosen
	})
	switch ids := slices.Sorted(maps.Keys(rows)); {
	case len(ids) == 0:
		return volumeRow{}, fmt.Errorf("no reachable node has %s of PVC %s/%s: \"troupe volume ls -A -o wide\" lists orphaned data",
			strings.TrimSpace("an orphaned disk "+chosen), v.namespace, claim)
	case len(ids) > 1:
		return volumeRow{}, fmt.Errorf("PVC %s has several orphaned disks: choose one of %s with --disk", claim, strings.Join(ids, ", "))
	case chosen == "" && !rows[ids[0]].disk.Live:
		return volumeRow{}, fmt.Errorf("no pod has used the orphaned disk of PVC %s, so it may be an incomplete copy: add --disk %s to adopt it anyway", claim, ids[0])
	default:
		return rows[ids[0]], nil
	}
}

// adviseAdoption gives each orphaned disk in rows a warning with a command that orphanOf accepts.
func adviseAdoption(rows map[string]volumeRow) {
	orphans := map[string]int{} // by PVC
	for _, r := range rows {
		orphans[r.disk.GetClaim()]++
	}
	for id, r := range rows {
		if r.disk == nil {
			continue
		}
		command := fmt.Sprintf("troupe volume adopt -n %s %s", r.Namespace, r.Claim)
		if orphans[r.disk.Claim] > 1 || !r.disk.Live {
			command += " --disk " + id
		}
		r.Warning = fmt.Sprintf("node %s has orphaned data of it: %q binds it again", r.Node, command)
		if !r.disk.Live {
			r.Warning = fmt.Sprintf("node %s has an orphaned copy of it, which may be old or incomplete: if no better data is left, run %q", r.Node, command)
		}
		rows[id] = r
	}
}
