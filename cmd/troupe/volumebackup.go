package main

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
	"github.com/troupe-sh/troupe/messages"
)

const repositoryFlag = "The repository; else the claim's own, or the one named default"

func (v *volumes) newBackup() *cobra.Command {
	r := persistent.Request{Verb: persistent.BackUp}
	cmd := v.onClaim(&cobra.Command{
		Use:   "backup CLAIM",
		Short: "Back up a claim while its pod runs",
		Long: templates.LongDesc(`
			Back up a claim as it is at one moment, and read all of the backup back. Its pod is paused
			while the files are put aside that it has just changed.`),
		Example: templates.Examples(`
			troupe volume repository default /srv/backups
			troupe volume backup data-db-0

			# Each night, and keep 14
			troupe annotate pvc data-db-0 troupe.sh/backup-schedule=@daily troupe.sh/backup-keep=14`),
	}, func(ctx context.Context, claim string) error {
		if r.Keep < 0 {
			return errors.New("--keep: say how many backups stay, or 0 for all")
		}
		o, err := v.of(ctx, claim)
		if err := errors.Join(err, checkRepository(cmp.Or(r.Repository, persistent.DefaultRepository))); err != nil {
			return err
		}
		s, err := v.ask(ctx, o.PersistentVolume, r)
		if err == nil {
			f := s.Outcome.Figures
			fmt.Fprintf(v.Out, "backup %s of %s is written and read back: %s; %s stored; paused for %s\n",
				f.Backup, claim, speed(f.Bytes, f.Took), humanize.Bytes(uint64(f.Sent)), f.Paused.Round(time.Millisecond))
			v.warnOfClaim(v.namespace, claim, s.BackupWarning(v.knownRepositories(ctx)))
		}
		return err
	})
	cmd.Flags().StringVar(&r.Repository, "to", "", repositoryFlag)
	cmd.Flags().Int32Var(&r.Keep, "keep", 0, "Remove all but so many of the claim's backups there; 0: none is removed")
	return cmd
}

func (v *volumes) newBackups() *cobra.Command {
	var from, format string
	cmd := v.onClaim(&cobra.Command{Use: "backups CLAIM", Short: "List the backups of a claim, also of one that is gone"}, func(ctx context.Context, claim string) error {
		from = cmp.Or(from, v.repositoryOf(ctx, claim))
		all, err := v.backups(ctx, from, v.namespace+"/"+claim)
		switch {
		case err != nil:
			return err
		case format != "":
			return printMessages(v.Out, format, all)
		case len(all) == 0:
			fmt.Fprintf(v.ErrOut, "No backups of claim %s/%s in repository %s.\n", v.namespace, claim, from)
			return nil
		}
		rows := [][]string{{"BACKUP", "AS OF", "FILES", "BY"}}
		for _, b := range all {
			by := "request"
			if b.Scheduled {
				by = "schedule"
			}
			rows = append(rows, []string{b.Id, b.Moment.AsTime().Local().Format(time.DateTime), binary(b.Bytes), by})
		}
		return printTable(v.Out, rows)
	})
	cmd.Flags().StringVar(&from, "from", "", repositoryFlag)
	cmd.Flags().StringVarP(&format, "output", "o", "", "json or yaml")
	return cmd
}

// repositoryOf is where a claim's backups go; the default for one without a volume.
func (v *volumes) repositoryOf(ctx context.Context, claim string) string {
	o, _ := v.of(ctx, claim)
	options, _ := persistent.OptionsOf(o.status.Parameters, o.status.Annotations)
	return options.BackupTo
}

// backups are those of a claim, NAMESPACE/NAME.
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
