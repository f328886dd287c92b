package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/node"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

// NewSnapshot returns "troupe snapshot".
func NewSnapshot(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "snapshot",
		Short: "Save and restore snapshots of the cluster state",
		Long: templates.LongDesc(`
			Save the cluster state to a file, or replace the state with a snapshot. These commands work on
			the server nodes of a cluster and on a single-node cluster.

			Secrets stay encrypted in a snapshot file, so also keep a copy of the encryption key,
			DATA-DIR/seal.key, from any server. The key changes only when you rotate it.`),
	}
	save := &cobra.Command{
		Use:   "save FILE",
		Short: "Save a snapshot of the cluster state to a file",
		Args:  cobra.ExactArgs(1),
		RunE: runWithClient(a, func(ctx context.Context, c *sdk.Client, args []string) error {
			ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP) // so that no partial file remains
			defer stop()
			f, err := os.OpenFile(args[0], os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
			if errors.Is(err, os.ErrExist) {
				return fmt.Errorf("%s already exists: choose another file name, or delete the file first", args[0])
			}
			if err != nil {
				return err
			}
			bar := output.StartProgress(streams.ErrOut, "saving the cluster state")
			err = errors.Join(c.SaveSnapshot(ctx, io.MultiWriter(f, bar)), f.Sync(), f.Close())
			bar.End()
			if err != nil {
				return errors.Join(err, os.Remove(args[0])) // a partial snapshot is unusable
			}
			info, err := os.Stat(args[0])
			if err == nil {
				fmt.Fprintf(streams.Out, "%s: %d bytes\n", args[0], info.Size())
			}
			return err
		}),
	}
	var keyFile string
	var forceNewCluster bool
	var agentFlags *node.AgentFlags
	restore := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore cluster state from a snapshot",
		Long: templates.LongDesc(`
			Replace all objects with those of a snapshot. Run it on a single node, or on the
			cluster's leader. The cluster keeps its Nodes; pods of other nodes are scheduled again.
			To be able to undo the restore, run "troupe snapshot save" first.

			If the agent is stopped, the command replaces the journal on disk, even a damaged or
			missing one, and keeps the old files in the journal's directory. Start the agent
			afterwards. In a cluster with other servers this needs --force-new-cluster.`),
		Example: templates.Examples(`
			# A snapshot of this node or its cluster
			troupe snapshot restore monday.snapshot

			# A snapshot of another cluster, on a node that has just been set up
			troupe snapshot restore monday.snapshot --seal-key saved-seal.key`),
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			stopped, err := node.IsStopped(cmd, a, agentFlags)
			switch {
			case err != nil:
				return err
			case stopped:
				fmt.Fprintln(streams.ErrOut, "restoring the cluster state on disk")
				return node.RunOffline(cmd.Context(), agentFlags, streams, "--restore="+args[0], "--seal-key="+keyFile, fmt.Sprint("--force-new-cluster=", forceNewCluster))
			case forceNewCluster:
				return errors.New(`--force-new-cluster needs a stopped agent: stop it on the server with "systemctl stop troupe", or outside systemd with "troupe down", and run this command as root there`)
			}
			if err := a.RequireExplicitTarget(); err != nil {
				return err
			}
			f, err := os.Open(args[0])
			if err != nil {
				return err
			}
			defer f.Close()
			var keys []byte
			if keyFile != "" {
				if keys, err = os.ReadFile(keyFile); err != nil {
					return fmt.Errorf("--seal-key: %w", err)
				}
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				fmt.Fprintf(streams.ErrOut, "Replacing all objects with those of %s: all changes since that snapshot are lost.\n", args[0])
				bar := output.StartProgress(streams.ErrOut, "restoring the cluster state")
				if info, err := f.Stat(); err == nil {
					bar.SetTotal(info.Size())
				}
				done, err := c.RestoreSealedSnapshot(ctx, io.TeeReader(f, bar), keys)
				bar.End()
				if err != nil {
					return err
				}
				// The incarnation is a counter that each restore or recovery increments.
				fmt.Fprintf(streams.Out, "%d objects restored, incarnation %d: all watches restart\n", done.GetObjects(), done.GetIncarnation())
				for _, warning := range done.GetWarnings() {
					output.ServerWarning(streams.ErrOut, warning)
				}
				return nil
			})
		},
	}
	restore.Flags().StringVar(&keyFile, "seal-key", "", "The seal.key file (encryption key for Secrets) of the node that saved the snapshot, if it differs from this node's")
	restore.Flags().BoolVar(&forceNewCluster, "force-new-cluster", false, "With the agent stopped: make this server the only one of its cluster. Use it only if the other servers are lost")
	agentFlags = node.AddAgentFlags(restore.Flags(), "data-dir", "run-dir")
	cmd.AddCommand(save, restore)
	return cmd
}
