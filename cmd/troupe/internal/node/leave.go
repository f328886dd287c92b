// Package node implements the commands that manage the agent on this host: up, down, leave,
// doctor, reconnect and recover. Except for "leave NODE", they work only on Linux.
package node

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// leaveOptions are the flags of "troupe leave" that exist on every operating system.
type leaveOptions struct{ force, purge bool }

// NewLeave returns "troupe leave".
func NewLeave(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var local localLeave
	var force, purge bool
	cmd := &cobra.Command{
		Use:   "leave [NODE]",
		Short: "Drain a node and remove it from the cluster",
		Long: templates.LongDesc(`
			Drain this node, or the named node, and remove it from the cluster.

			The node is cordoned, and its pods terminate within their grace periods while their
			controllers create replacements on other nodes. Then the Node object and its DaemonSet pods
			are deleted. A server node is also removed from the control plane. The node's certificate is
			no longer valid.

			Without NODE, the command also stops the local agent. The host can join again only as a new
			node: --purge deletes the agent's data in the same step.

			If you interrupt the command during the drain, the node stays in the cluster. It remains
			cordoned until you run "troupe uncordon".`),
		Example: templates.Examples(`
			# Remove this node, whether it is a server or a worker, and delete its data
			troupe leave --purge

			# On a server: remove another node
			troupe leave m5`),
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if purge {
					return fmt.Errorf("--purge applies only to the local node: run \"troupe down --purge\" on %s afterwards", args[0])
				}
				for _, flag := range []string{"config", "data-dir", "run-dir", "delete-volumes", "keep-volumes"} {
					if cmd.Flags().Changed(flag) {
						fmt.Fprintf(streams.ErrOut, "Warning: --%s has no effect with a node name.\n", flag)
					}
				}
				return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
					if err := leave(ctx, c, args[0], force, streams); err != nil {
						return err
					}
					fmt.Fprintf(streams.ErrOut, "Run \"troupe down\" on %s to stop its agent. Add --purge to also delete its data.\n", args[0])
					return nil
				})
			}
			return local.run(cmd, a, streams, leaveOptions{force: force, purge: purge})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "Remove the node even if it has pods without a controller or data of PVCs; those pods and that data are lost")
	cmd.Flags().BoolVar(&purge, "purge", false, "Also delete everything that the agent created on this host, including its data directory")
	local.addFlags(cmd)
	return cmd
}

// leave removes a node from the cluster and prints the progress.
func leave(ctx context.Context, c *sdk.Client, node string, force bool, streams genericiooptions.IOStreams) error {
	const maxShown = 5
	warnOfRepositories(ctx, c, node, streams.ErrOut) // first, because a node that has left cannot read them
	return c.Leave(ctx, node, force, func(l *messages.Leaving) {
		switch l.GetStage() {
		case messages.Leaving_STAGE_PODS:
			pods := l.GetPods()
			more := ""
			if len(pods) > maxShown {
				more = fmt.Sprintf(" and %d more", len(pods)-maxShown)
				pods = pods[:maxShown]
			}
			fmt.Fprintf(streams.ErrOut, "%s is cordoned; waiting for pods to terminate: %s%s\n", node, strings.Join(pods, ", "), more)
		case messages.Leaving_STAGE_JOURNAL:
			fmt.Fprintf(streams.ErrOut, "Node %s is deleted; removing it from the control plane\n", node)
		case messages.Leaving_STAGE_LEFT:
			fmt.Fprintf(streams.Out, "node/%s has left\n", node)
		}
	})
}
