package volume

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/sdk"
)

func (v *volumes) newRestore() *cobra.Command {
	var o sdk.RestoreOptions
	cmd := v.pvcOrPathCommand(&cobra.Command{
		Use:   "restore PVC",
		Short: "Restore a PVC from a backup",
		Long: templates.LongDesc(`
			Replace a PVC's data with a backup. The PVC's pod keeps running until the backup is fully
			copied, and is then re-created. The previous data is retained like that of a deleted PVC.

			If the PVC does not exist, it is created.

			The path of a Compose project's bind mount or file restores that directory, or all of the project's
			files. Whatever is in the way is first renamed to NAME.before-restore-TIME.`),
		Example: templates.Examples(`
			# Restore the latest backup
			troupe volume restore data-db-0

			# Restore an older backup into a new PVC named monday
			troupe volume restore monday --of data-db-0 --backup 3f9a

			# Restore a Compose project's bind mount
			troupe volume restore ./db

			# After losing a node or the cluster, restore every PVC and Compose project whose data is gone
			troupe volume restore --missing`),
	}, func(ctx context.Context, claim string) (err error) {
		namespacePrefix, source := path.Split(o.Of)
		if namespacePrefix == "" && source != "" {
			if source, err = v.resolveClaim(ctx, source); err != nil {
				return err
			}
		}
		o.Of = namespacePrefix + claimName(source)
		stop := v.followPVC(ctx, restoring, v.namespace, claim)
		result, err := v.client.RestoreVolume(ctx, v.namespace, claim, o)
		stop()
		if err == nil {
			v.printRestored(v.label(claim), result)
		}
		if err == nil && v.hostPath != nil {
			v.confirmFiles(ctx, *v.hostPath, result.Node)
			return v.moveProjects(ctx)
		} else if err == nil {
			v.noteKeptData()
		}
		return err
	})
	missing := cmd.Flags().Bool("missing", false, "Restore every PVC and every Compose project's files, in all namespaces, whose node has left the cluster or no longer has its data")
	restoreOne := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*missing {
			return restoreOne(cmd, args)
		}
		if len(args) > 0 || o.Backup != "" || o.Of != "" {
			return errors.New("--missing restores the newest backup of each PVC: it takes no PVC, --backup or --of")
		}
		restoreAll := v.run(func(ctx context.Context, _ []string) error { return v.restoreMissing(ctx, o.Repository, o.Node) })
		return restoreAll(cmd, nil)
	}
	cmd.Flags().StringVar(&o.Backup, "backup", "", "ID of the backup to restore, or a prefix of it (default the latest backup)")
	cmd.Flags().StringVar(&o.Of, "of", "", "Restore a backup of this other PVC, given as [NAMESPACE/]NAME")
	cmd.Flags().StringVar(&o.Repository, "from", "", repositoryFlag)
	cmd.Flags().StringVar(&o.Node, "to", "", "Node to restore the data to (default the node that holds the PVC's data, otherwise this node)")
	cmd.Flags().StringVar(&o.StorageClass, "class", persistent.DefaultClass, "StorageClass for the PVC, if it has to be created")
	return cmd
}

func (v *volumes) printRestored(claim string, r *sdk.VolumeResult) {
	fmt.Fprintf(v.Out, "%s is on %s as it was at %s: %s\n", claim, r.Node, r.AsOf.Local().Format(time.DateTime), formatTransfer(r.Bytes, r.Duration))
	if r.Renamed != "" {
		fmt.Fprintf(v.Out, "The previous files are kept in %s.\n", r.Renamed)
	}
}
