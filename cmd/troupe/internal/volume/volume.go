// Package volume implements "troupe volume" and the commands that build on it: backup, drain, which can
// move volumes, and the snapshot subcommands that read a backup repository.
package volume

import (
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

// NewCommand returns "troupe volume".
func NewCommand(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "volume",
		Aliases: []string{"volumes"},
		Short:   "List, back up, restore, move, import and export the data of PVCs",
		Long: templates.LongDesc(`
			List, back up, restore, move, import and export the data of PersistentVolumeClaims (PVCs).
			A Compose volume's name, such as pg_data, stands for its PVC, pg-data. While the PVC exists, so do
			Docker's name, such as shop_pg_data, and the key of a volume that sets "name".
			The commands backup, backups, restore and cancel also take the path of a Compose project's bind mount
			or file, such as ./db.

			Backups, restores, moves and failovers run in the cluster. They continue if you
			interrupt the command or an agent restarts. To stop one, use "troupe volume cancel".`),
	}
	v := &volumes{agent: a, IOStreams: streams}
	cmd.AddCommand(v.newList(), v.newRepository(), v.newBackup(), v.newBackups(), v.newRestore(), v.newMove(), v.newFailover(), v.newUndelete(), v.newAdopt(), v.newImport(), v.newExport(), v.newCancel())
	cmd.AddCommand(v.newDiskUsage(), v.newRemoveFiles(), v.newRemoveOrphan())
	return cmd
}

// volumes holds the state that the subcommands share. run sets client and namespace.
type volumes struct {
	genericiooptions.IOStreams
	agent     *connection.Agent
	client    *sdk.Client
	namespace string
	hostPath  *volumepolicy.HostRecord // if the argument is a path
}

func (v *volumes) run(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) (err error) {
		if v.namespace, _, err = v.agent.ToRawKubeConfigLoader().Namespace(); err != nil {
			return err
		}
		if v.client, err = v.agent.Client(); err != nil {
			return err
		}
		defer v.client.Close()
		return f(cmd.Context(), args)
	}
}

// pvcCommand makes cmd take one PVC as its argument and call f with the PVC's name.
func (v *volumes) pvcCommand(cmd *cobra.Command, f func(ctx context.Context, claim string) error) *cobra.Command {
	return v.commandFor(cmd, v.resolveClaim, f)
}

// pvcOrPathCommand is like [volumes.pvcCommand], and also takes a host path of a Compose project.
func (v *volumes) pvcOrPathCommand(cmd *cobra.Command, f func(ctx context.Context, claim string) error) *cobra.Command {
	return v.commandFor(cmd, func(ctx context.Context, arg string) (string, error) {
		if isPath(arg) {
			return v.resolveHostPath(ctx, arg)
		}
		return v.resolveClaim(ctx, arg)
	}, f)
}

func (v *volumes) commandFor(cmd *cobra.Command, resolve func(context.Context, string) (string, error), f func(context.Context, string) error) *cobra.Command {
	cmd.RunE = v.run(func(ctx context.Context, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return fmt.Errorf("specify one PVC: troupe volume %s; \"troupe volume ls\" lists the PVCs", cmd.Use)
		}
		claim, err := resolve(ctx, args[0])
		if err != nil {
			return err
		}
		return f(ctx, claim)
	})
	return cmd
}

func (v *volumes) pvcs() sdk.Objects[*corev1.PersistentVolumeClaim] {
	return sdk.For[*corev1.PersistentVolumeClaim](v.client).Namespace(v.namespace)
}

func (v *volumes) pvs() sdk.Objects[*corev1.PersistentVolume] {
	return sdk.For[*corev1.PersistentVolume](v.client)
}

// managedVolume is a PersistentVolume of Troupe's provisioner, with its decoded status.
type managedVolume struct {
	*corev1.PersistentVolume
	status persistent.Status
}

func listManagedVolumes(ctx context.Context, c *sdk.Client) (all []managedVolume, err error) {
	for pv, err := range sdk.For[*corev1.PersistentVolume](c).All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return nil, err
		}
		if s, err := persistent.StatusOf(pv); err == nil && persistent.Ours(pv) {
			all = append(all, managedVolume{pv, s})
		}
	}
	return all, nil
}

const pollInterval = 100 * time.Millisecond

func (v *volumes) newCancel() *cobra.Command {
	return v.pvcOrPathCommand(&cobra.Command{Use: "cancel PVC", Short: "Cancel a PVC's running backup, restore, move or import"}, func(ctx context.Context, claim string) error {
		defer output.Await(v.ErrOut, "the operation on PVC %s to stop", claim)()
		operation, err := v.client.CancelVolumeOperation(ctx, v.namespace, claim)
		if err != nil {
			return err
		}
		fmt.Fprintf(v.Out, "%s: the %s is called off\n", v.label(claim), operation)
		return nil
	})
}

// warnAboutPVC prints a warning about a PVC, unless it is empty.
func (v *volumes) warnAboutPVC(namespace, claim, warning string) {
	if warning != "" {
		output.ServerWarning(v.ErrOut, fmt.Sprintf("PVC %s/%s: %s", namespace, claim, warning))
	}
}

// formatTransfer returns text such as "120 MB in 1.2s, 100 MB/s".
func formatTransfer(n int64, took time.Duration) string {
	bytesPerSecond := float64(n) / max(took.Seconds(), 0.001) // avoids a division by zero
	return fmt.Sprintf("%s in %s, %s/s", humanize.Bytes(uint64(n)), took.Round(time.Millisecond), humanize.Bytes(uint64(bytesPerSecond)))
}
