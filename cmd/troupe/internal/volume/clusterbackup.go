package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/sdk"
)

// clusterBackup is one run of "troupe backup".
type clusterBackup struct {
	volumes
	allVolumes bool
	repository string
	keep       int32
}

// NewClusterBackup returns "troupe backup".
func NewClusterBackup(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	b := &clusterBackup{volumes: volumes{agent: a, IOStreams: streams}}
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Back up the cluster's volumes and state now",
		Long: templates.LongDesc(`
			Back up every local PVC, in all namespaces and one after another, and the files and bind mounts of the
			Compose projects that were started on a node. Then back up the cluster state, with the cluster images
			in use.

			A warning names the data that is left out: PVCs whose backup schedule is "never", ephemeral and CSI
			volumes, unbound PVCs and other writable host paths. If a backup fails, the others are still taken, and
			the exit code is 1.

			These backups and the scheduled ones never expire each other. Limit their number with --keep.`),
		Example: templates.Examples(`
			# Before a risky change, keeping the last three such backups
			troupe backup --keep 3

			# Put everything into one repository, to move to new hosts
			troupe backup --all-volumes --to default`),
		Args: cobra.NoArgs,
		RunE: b.run(func(ctx context.Context, _ []string) error { return b.backUpCluster(ctx) }),
	}
	cmd.Flags().BoolVar(&b.allVolumes, "all-volumes", false, `Also back up ephemeral volumes, and the PVCs and bind mounts whose backup schedule is "never"`)
	cmd.Flags().StringVar(&b.repository, "to", "", "Name of the repository for all PVCs and the state (default the repository that each already uses)")
	cmd.Flags().Int32Var(&b.keep, "keep", 0, "Number of this command's backups to keep of each PVC and of the state; 0 keeps all")
	return cmd
}

func (b *clusterBackup) backUpCluster(ctx context.Context) error {
	if b.keep < 0 {
		return errNegativeKeep
	}
	if b.repository != "" {
		if err := persistent.CheckRepositoryName(b.repository); err != nil {
			return err
		}
	}
	checked, err := b.client.BackUpState(ctx, &volumedata.StateBackupRequest{Repository: b.repository, DryRun: true})
	if err != nil {
		return fmt.Errorf("nothing was backed up: %w", err)
	}
	plan, err := b.planBackup(ctx, checked.DefaultRepository)
	if err != nil {
		return fmt.Errorf("nothing was backed up: %w", err)
	}
	for i, p := range plan.volumes {
		if p.isOptional && b.allVolumes {
			plan.volumes[i].leftOut = ""
		}
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process
	missed := b.backUpAll(ctx, plan, checked.Node)
	for _, line := range plan.omissions() {
		fmt.Fprintln(b.ErrOut, "Warning:", line)
	}
	switch {
	case len(missed) == 0:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("the backup was interrupted, and lacks %s: run the command again, once \"troupe volume ls -A\" shows no PVC as BackingUp", strings.Join(missed, ", "))
	}
	return fmt.Errorf("the backup lacks %s: fix the causes above and run the command again", strings.Join(missed, ", "))
}

// backUpAll returns what it has not saved.
func (b *clusterBackup) backUpAll(ctx context.Context, plan backupPlan, leader string) (missed []string) {
	attempt := func(what, remark string, backUp func() error) {
		err := ctx.Err()
		if err == nil {
			err = backUp()
		}
		if err == nil {
			return
		}
		missed = append(missed, what)
		if ctx.Err() == nil {
			fmt.Fprintf(b.ErrOut, "Cannot back up %s: %s%s\n", what, safetext.Line(err.Error(), safetext.MaxMessage), remark)
		}
	}
	for _, p := range plan.volumes {
		if p.leftOut == "" {
			options := sdk.BackupOptions{Repository: cmp.Or(b.repository, p.repository), Keep: b.keep, ClusterBackup: true}
			attempt(p.subject(), "; "+p.lastBackupText(), func() error { return b.backUpPVC(ctx, p.namespace, p.claim, p.fullName(), options) })
		}
	}
	for _, m := range plan.unrecorded {
		attempt(m.subject(), "", m.remedy)
	}
	// The state comes last, because it records which repository has each volume's newest backup.
	var imagesErr error
	attempt("the cluster state", "", func() (err error) {
		imagesErr, err = b.backUpState(ctx, leader)
		return err
	})
	if imagesErr != nil {
		attempt("some cluster images", "", func() error { return imagesErr })
	}
	return missed
}

func (b *clusterBackup) backUpState(ctx context.Context, leader string) (imagesErr, err error) {
	stop := b.followState(ctx, backingUp, "state", leader)
	result, err := b.client.BackUpState(ctx, &volumedata.StateBackupRequest{Repository: b.repository, Keep: b.keep})
	stop()
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(b.Out, "backup %s of the cluster state is written to repository %s and read back\n", result.Backup, result.Repository)
	if result.ImagesError != "" {
		imagesErr = errors.New(result.ImagesError)
	}
	return imagesErr, nil
}
