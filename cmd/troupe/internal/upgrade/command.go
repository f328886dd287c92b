// Package upgrade implements "troupe upgrade". The nodes' versions are its only plan, so it can be
// interrupted and repeated.
package upgrade

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

// The limits of a trial, in which a node runs the new release and rolls back unless it becomes healthy.
// The agent enforces them too, but only after the release is uploaded.
const (
	minTimeout = 5 * time.Second
	maxTrial   = 270 * time.Second
)

// NewCommand returns "troupe upgrade".
func NewCommand(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	u := &upgrader{cluster: agents{a}, out: streams.Out, progress: streams.ErrOut}
	u.guard = func(dir string) io.Writer { return localSpaceGuard(a.Socket, dir) }
	var confirm bool
	cmd := &cobra.Command{
		Use:   "upgrade (RELEASE | --confirm)",
		Short: "Upgrade all nodes to a release, one at a time",
		Long: templates.LongDesc(`
			Upgrade the cluster to the release in a directory or at a base URL, as "make dist" writes it.

			The command saves a snapshot, and stages and verifies the release on every node. It then
			restarts the agents of the followers, the leader and the workers in turn. Containers keep
			running. A node whose new agent exits or does not become healthy rolls itself back, and
			the upgrade stops there. A node with --release-key accepts only a signed release.

			You can interrupt the command and run it again. For a node that a package manager owns,
			it prints that manager's command. It needs a cluster administrator, and exits with 0 only
			if every node runs the release.

			After an upgrade to a newer Kubernetes version, the cluster behaves as the previous one, and
			can be downgraded. --confirm ends that permanently: the servers' agents restart in turn with
			the new version.`),
		Example: templates.Examples(`
			# Show what would be done
			troupe upgrade ./dist --dry-run

			# Upgrade from a web server
			troupe upgrade https://example.com/troupe/1.2.3

			# Move to the release's Kubernetes version, and give up the downgrade
			troupe upgrade --confirm`),
		Args: func(cmd *cobra.Command, args []string) error {
			if !confirm {
				return cobra.ExactArgs(1)(cmd, args)
			}
			if len(args) > 0 {
				return errors.New("--confirm takes no release: upgrade first, check your applications, and then confirm")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if confirm {
				return u.confirm(cmd.Context())
			}
			if u.timeout < minTimeout || u.minReady < 0 || u.timeout > maxTrial-u.minReady {
				return fmt.Errorf("--timeout %s, --min-ready %s: the timeout must be at least %s, and both together at most %s", u.timeout, u.minReady, minTimeout, maxTrial)
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			stopWaiting := output.Await(streams.ErrOut, "the release's %s", checksumsFile)
			r, err := openRelease(ctx, args[0])
			stopWaiting()
			if err != nil {
				return err
			}
			defer r.close()
			err = u.run(ctx, r)
			if err != nil && ctx.Err() != nil {
				return errors.New("interrupted: a node that is restarting finishes or rolls back by itself; run the command again to continue")
			}
			return err
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&confirm, "confirm", false, "Move an upgraded cluster to the Kubernetes version of its release, after which it cannot be downgraded")
	flags.BoolVar(&u.dryRun, "dry-run", false, "Verify the release and print the plan, without changing anything")
	flags.DurationVar(&u.timeout, "timeout", 30*time.Second, "Time that a node's new agent has to become healthy before it is rolled back")
	flags.DurationVar(&u.minReady, "min-ready", 5*time.Second, "Time for which a node's new agent must stay healthy before the node keeps it")
	flags.StringVar(&u.snapshotDir, "snapshot-dir", ".", "Directory for the snapshot of the cluster state that is saved first")
	return cmd
}
