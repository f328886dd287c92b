package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

func newLeave(a *agent, streams genericiooptions.IOStreams) *cobra.Command {
	var f *agentFlags
	var force, purge bool
	var volumes volumeFlags
	cmd := &cobra.Command{
		Use:   "leave [NODE]",
		Short: "Take a machine out of the cluster in order",
		Long: templates.LongDesc(`
			Take this machine, or the node that is named, out of the cluster in order: it gets no
			new pods, those that it has end, each in its grace, while controllers make others
			elsewhere; then its Node object goes, with the pods of daemon sets, and the journal goes
			on without it if it is a server. Its certificate is worth nothing from then on.

			On the machine itself the agent is stopped then. To join again it begins anew: with
			--purge all that the agent left is removed at once.

			If the command is broken off before, the machine stays, and gets no new pods until
			"troupe uncordon".`),
		Example: templates.Examples(`
			# This machine, server or not
			troupe leave --purge

			# Another one, from a server
			troupe leave m5`),
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				if purge {
					return fmt.Errorf("--purge is for this machine alone: run \"troupe down --purge\" on %s afterwards", args[0])
				}
				return a.with(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
					if err := leave(ctx, c, args[0], force, streams); err != nil {
						return err
					}
					fmt.Fprintf(streams.ErrOut, "\"troupe down --purge\" on %s ends its agent and removes what it left\n", args[0])
					return nil
				})
			}
			if a.credential != "" {
				return errors.New("name the node that is to leave: a credential does not say on which machine this is")
			}
			d, err := newTakedown(f, socketNamed(cmd, a), streams.Out)
			if err == nil && purge {
				err = d.decide(volumes)
			}
			if err != nil {
				return err
			}
			a.socket = d.socket
			return a.with(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				v, err := c.Version(ctx)
				if err != nil {
					return err
				}
				if d.agent.CameUp && d.agent.Settings.Node != v.GetNode() {
					return fmt.Errorf("the agent that answers is node %s, that of %s is node %s: give --socket, --data-dir and --run-dir of the same one", v.GetNode(), d.agent.Dirs.Data, d.agent.Settings.Node)
				}
				if err := leave(ctx, c, v.GetNode(), force, streams); err != nil {
					return err
				}
				d.left = true
				return d.run(ctx, purge, endGrace)
			})
		},
	}
	f = addAgentFlags(cmd.Flags(), "data-dir", "run-dir")
	cmd.Flags().BoolVar(&force, "force", false, "Also end pods that no controller replaces, and leave the data of claims behind: they are lost")
	cmd.Flags().BoolVar(&purge, "purge", false, "Also remove all that the agent made on this machine, its data included")
	volumes.add(cmd)
	return cmd
}

// leave tells how far it is.
func leave(ctx context.Context, c *sdk.Client, node string, force bool, streams genericiooptions.IOStreams) error {
	const most = 5 // pods in a line
	return c.Leave(ctx, node, force, func(l *messages.Leaving) {
		switch l.GetStage() {
		case messages.Leaving_STAGE_PODS:
			pods := l.GetPods()
			more := ""
			if len(pods) > most {
				more = fmt.Sprintf(" and %d more", len(pods)-most)
				pods = pods[:most]
			}
			fmt.Fprintf(streams.ErrOut, "%s gets no new pods; these end: %s%s\n", node, strings.Join(pods, ", "), more)
		case messages.Leaving_STAGE_JOURNAL:
			fmt.Fprintf(streams.ErrOut, "%s is no node any more; the journal's servers go on without it\n", node)
		case messages.Leaving_STAGE_LEFT:
			fmt.Fprintf(streams.Out, "node/%s has left\n", node)
		}
	})
}
