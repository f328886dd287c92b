package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
)

const repositoryFlag = "Name of the backup repository (default the PVC's repository, otherwise the one named default)"

func (v *volumes) newBackup() *cobra.Command {
	r := persistent.Request{Verb: persistent.BackUp}
	cmd := v.pvcCommand(&cobra.Command{
		Use:   "backup PVC",
		Short: "Back up a PVC while its pod is running",
		Long: templates.LongDesc(`
			Take a crash-consistent backup of a PVC, then verify it by reading it back. The PVC's pod is
			paused only while its most recently changed files are copied.`),
		Example: templates.Examples(`
			# Add a repository, then back up a PVC
			troupe volume repository default /srv/backups
			troupe volume backup data-db-0

			# Back up every night and keep 14 backups
			troupe annotate pvc data-db-0 troupe.sh/backup-schedule=@daily troupe.sh/backup-keep=14`),
	}, func(ctx context.Context, claim string) error {
		if r.Keep < 0 {
			return errors.New("--keep must be the number of backups to keep, or 0 to keep all")
		}
		o, err := v.volumeOf(ctx, claim)
		if err := errors.Join(err, persistent.CheckRepositoryName(cmp.Or(r.Repository, persistent.DefaultRepository))); err != nil {
			return err
		}
		s, err := v.execute(ctx, o.PersistentVolume, r)
		if err == nil {
			f := s.Outcome.Figures
			fmt.Fprintf(v.Out, "backup %s of %s is written and read back: %s; %s stored; paused for %s\n",
				f.Backup, claim, formatTransfer(f.Bytes, f.Took), humanize.Bytes(uint64(f.Sent)), f.Paused.Round(time.Millisecond))
			v.warnOfClaim(v.namespace, claim, s.BackupWarning(v.knownRepositories(ctx)))
		}
		return err
	})
	cmd.Flags().StringVar(&r.Repository, "to", "", repositoryFlag)
	cmd.Flags().Int32Var(&r.Keep, "keep", 0, "Number of this PVC's backups to keep in the repository; older ones are deleted, and 0 keeps all")
	return cmd
}

func (v *volumes) newBackups() *cobra.Command {
	var from, format string
	cmd := v.pvcCommand(&cobra.Command{Use: "backups PVC", Short: "List the backups of an existing or deleted PVC"}, func(ctx context.Context, claim string) error {
		from = cmp.Or(from, v.repositoryOf(ctx, claim))
		all, err := v.backups(ctx, from, v.namespace+"/"+claim)
		switch {
		case err != nil:
			return err
		case format != "":
			return output.Messages(v.Out, format, all)
		case len(all) == 0:
			fmt.Fprintf(v.ErrOut, "No backups of PVC %s/%s in repository %s.\n", v.namespace, claim, from)
			return nil
		}
		rows := [][]string{{"BACKUP", "AS OF", "FILES", "BY"}}
		for _, b := range all {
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

// repositoryOf returns the name of a PVC's backup repository, or the default if the PVC has no volume.
func (v *volumes) repositoryOf(ctx context.Context, claim string) string {
	o, _ := v.volumeOf(ctx, claim)
	options, _ := volumepolicy.OptionsOf(o.status.Parameters, o.status.Annotations)
	return options.BackupTo
}

// backups lists the backups of a PVC, given as NAMESPACE/NAME.
func (v *volumes) backups(ctx context.Context, repository, claim string) ([]*messages.Backup, error) {
	secret, err := v.repository(ctx, repository)
	if err != nil {
		return nil, err
	}
	r, node, err := persistent.RepositoryOf(secret, claim)
	if err != nil {
		return nil, err
	}
	return v.client.On(node).Backups(ctx, r)
}
