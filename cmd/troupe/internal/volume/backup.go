package volume

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

const repositoryFlag = "Name of the backup repository (default the PVC's repository, otherwise the cluster's default)"

var errNegativeKeep = errors.New("--keep must be the number of backups to keep, or 0 to keep all")

func (v *volumes) newBackup() *cobra.Command {
	var o sdk.BackupOptions
	cmd := v.pvcOrPathCommand(&cobra.Command{
		Use:   "backup PVC",
		Short: "Back up a PVC while its pod is running",
		Long: templates.LongDesc(`
			Take a crash-consistent backup of a PVC, then verify it by reading it back. The PVC's pod is
			paused only while its most recently changed files are copied.`),
		Example: templates.Examples(`
			# Add a repository, then back up a PVC
			troupe volume repository default /srv/backups
			troupe volume backup data-db-0

			# Back up at midnight UTC, and keep 14 backups
			troupe annotate pvc data-db-0 troupe.sh/backup-schedule=@daily troupe.sh/backup-keep=14`),
	}, func(ctx context.Context, claim string) error {
		if o.Keep < 0 {
			return errNegativeKeep
		}
		return v.backUpPVC(ctx, v.namespace, claim, v.label(claim), o)
	})
	cmd.Flags().StringVar(&o.Repository, "to", "", repositoryFlag)
	cmd.Flags().Int32Var(&o.Keep, "keep", 0, "Number of this PVC's backups to keep in the repository; older ones are deleted, and 0 keeps all")
	return cmd
}

// backUpPVC shows the progress of a backup, and prints its result under the given label.
func (v *volumes) backUpPVC(ctx context.Context, namespace, claim, label string, o sdk.BackupOptions) error {
	stop := v.followPVC(ctx, backingUp, namespace, claim)
	r, err := v.client.BackUpVolume(ctx, namespace, claim, o)
	stop()
	if err != nil {
		return err
	}
	fmt.Fprintf(v.Out, "backup %s of %s is written and read back: %s; %s stored; paused for %s\n",
		r.Backup, label, formatTransfer(r.Bytes, r.Duration), humanize.Bytes(uint64(r.Sent)), r.Paused.Round(time.Millisecond))
	if !persistent.IsHostPathName(claim) {
		v.warnAboutPVC(namespace, claim, r.Warning)
	} else if r.Warning != "" {
		output.ServerWarning(v.ErrOut, label+": "+r.Warning)
	}
	return nil
}

func (v *volumes) newBackups() *cobra.Command {
	var from, format string
	cmd := v.pvcOrPathCommand(&cobra.Command{Use: "backups PVC", Short: "List the backups of an existing or deleted PVC"}, func(ctx context.Context, claim string) error {
		backups, err := v.client.VolumeBackups(ctx, v.namespace, claim, from)
		switch {
		case err != nil:
			return err
		case format != "":
			return output.Messages(v.Out, format, backups.Items)
		case len(backups.Items) == 0 && v.hostPath != nil:
			fmt.Fprintf(v.ErrOut, "No backups of %s in repository %s.\n", v.label(claim), backups.Repository)
			return nil
		case len(backups.Items) == 0:
			fmt.Fprintf(v.ErrOut, "No backups of PVC %s/%s in repository %s.\n", v.namespace, claim, backups.Repository)
			return nil
		}
		rows := [][]string{{"BACKUP", "AS OF", "FILES", "BY"}}
		for _, b := range backups.Items {
			by := "request"
			if b.Scheduled {
				by = "schedule"
			}
			rows = append(rows, []string{b.Id, b.Moment.AsTime().Local().Format(time.DateTime), output.BinarySize(b.Bytes), by})
		}
		return output.Table(v.Out, rows)
	})
	cmd.Flags().StringVar(&from, "from", "", repositoryFlag)
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	return cmd
}
