// Package inspect implements the troubleshooting commands: why, history, trace, top, actors,
// dashboard, log-level and version.
package inspect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

const (
	watchInterval = time.Second // poll interval of "actors -w"
	hotRows       = 10          // rows in each table of --hot
)

// actorsOptions are the flags of "actors".
type actorsOptions struct {
	format               string
	watch, allNodes, hot bool
	summary              bool
	match                string // the PATH argument
}

// NewActors returns "troupe actors".
func NewActors(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var opts actorsOptions
	completeActor := firstArgument(a, func(ctx context.Context, c *sdk.Client, prefix string) []string {
		if a.Node != "" {
			return localActorNames(ctx, c, prefix)
		}
		return actorNames(ctx, c, prefix)
	})
	cmd := &cobra.Command{
		Use:   "actors [PATH]",
		Short: "Show the agent's actors and their status",
		Long: templates.LongDesc(`
			Show the agent's supervision trees. Each row is an actor, with its state, the number of
			messages in its mailbox, its restart count and its last failure.

			The list has the actors of the node that the command connects to. --summary, --hot and -A
			cover all nodes, including the control tree, which runs on the leader.

			PATH selects the actors whose path contains it. A PATH with wildcards must match the whole
			path: * matches one name, and ** matches any number of names.`),
		Example: templates.Examples(`
			# Show the cluster's supervision trees and restarts on one screen
			troupe actors --summary

			# List this node's actors
			troupe actors

			# List the actors of all nodes
			troupe actors -A

			# Find the longest mailboxes, the slowest actors and the most restarts
			troupe actors --hot

			# List the actors of one pod, on all nodes
			troupe actors -A default.web-1

			# Watch for changes
			troupe actors -w

			# Add each actor's purpose, path and full last failure
			troupe actors -o wide

			# Show what one actor is waiting for, and the stack trace of its last failure
			troupe actors describe scheduler

			# Make an actor fail, so that its supervisor restarts it
			troupe actors restart scheduler

			# List the actors of another node
			troupe actors --node m2`),
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: firstArgument(a, localActorNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				opts.match = args[0]
			}
			return showActors(cmd.Context(), a, streams, opts)
		},
	}
	cmd.Flags().StringVarP(&opts.format, "output", "o", "", "Output format: wide, name, json or yaml")
	completeFormats(cmd, output.Wide, output.Name, output.JSON, output.YAML)
	a.AddNodeFlag(cmd.PersistentFlags())
	completeNodeFlag(a, cmd)
	cmd.Flags().BoolVarP(&opts.watch, "watch", "w", false, "After listing the actors, watch for changes")
	cmd.Flags().BoolVarP(&opts.allNodes, "all-nodes", "A", false, "Show the actors of all nodes")
	cmd.Flags().BoolVar(&opts.hot, "hot", false, "Show only the actors with the longest mailboxes, the slowest messages, the most restarts and the oldest calls, on all nodes unless --node is set")
	cmd.Flags().BoolVar(&opts.summary, "summary", false, "Count the actors of each supervisor by state, and list only those that have failed or restarted, on all nodes unless --node is set")
	cmd.AddCommand(&cobra.Command{
		Use:   "restart ACTOR",
		Short: "Make an actor fail, so that its supervisor restarts it",
		Long: templates.LongDesc(`
			Make an actor fail, so that its supervisor restarts it. The failure counts against the
			restart limit, which "troupe actors describe" shows. A suspended actor is retried immediately.

			ACTOR is a path from "troupe actors", or any suffix of it that is unique. If the node that the
			command connects to has no such actor, the other nodes are searched. Use NODE:PATH to select
			a node.`),
		Example: templates.Examples(`
			troupe actors restart scheduler
			troupe actors restart node/pods
			troupe actors restart m2:node/pods`),
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeActor,
		RunE: func(cmd *cobra.Command, args []string) error {
			return withActor(cmd.Context(), a, streams.ErrOut, args[0], func(c *sdk.Client, found *messages.Actor) error {
				if warning := restartWarning(found); warning != "" {
					fmt.Fprintln(streams.ErrOut, "Warning:", warning)
				}
				if err := c.RestartActor(cmd.Context(), found.Path); err != nil {
					return err
				}
				_, err := fmt.Fprintf(streams.Out, "%s told to fail\n", found.Path)
				return err
			})
		},
	}, &cobra.Command{
		Use:   "describe ACTOR",
		Short: "Show details of an actor",
		Long: templates.LongDesc(`
			Show details of an actor: its supervisor's strategy and restart limit, its current work, what
			it is waiting for, its message statistics, and its recent failures with the last stack trace.
			A container's actor also shows the restarts of the container.

			ACTOR is a path from "troupe actors", or any suffix of it that is unique. If the node that the
			command connects to has no such actor, the other nodes are searched. Use NODE:PATH to select
			a node.`),
		Example: templates.Examples(`
			troupe actors describe registry
			troupe actors describe m2:node/pods/default.web-1`),
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeActor,
		RunE: func(cmd *cobra.Command, args []string) error {
			return withActor(cmd.Context(), a, streams.ErrOut, args[0], func(c *sdk.Client, found *messages.Actor) error {
				container, err := containerOfActor(cmd.Context(), c, found)
				if err != nil {
					fmt.Fprintln(streams.ErrOut, "Warning: cannot read the container's status:", err)
				}
				return describeActor(streams.Out, found, container, time.Now())
			})
		},
	})
	return cmd
}

func showActors(ctx context.Context, a *connection.Agent, streams genericiooptions.IOStreams, opts actorsOptions) error {
	if opts.summary && (opts.hot || opts.watch || opts.format != "") {
		return errors.New("--summary cannot be used with --hot, --watch or --output")
	}
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	q := &messages.ListActors{Match: opts.match}
	list := func(ctx context.Context) ([]*messages.Actor, error) { return c.FindActors(ctx, q) }
	switch {
	case a.Node != "":
		if opts.allNodes {
			warnIgnored(streams.ErrOut, "--all-nodes", "with --node")
		}
	case opts.summary:
		list = func(ctx context.Context) ([]*messages.Actor, error) { return clusterActors(ctx, c, streams.ErrOut, q) }
	case opts.allNodes, opts.hot:
		list = func(ctx context.Context) ([]*messages.Actor, error) {
			return fromAllNodes(ctx, c, streams.ErrOut, "its actors", func(ctx context.Context, c *sdk.Client, _ string) ([]*messages.Actor, error) {
				return c.FindActors(ctx, q)
			})
		}
	}
	switch {
	case opts.hot && opts.watch:
		return errors.New("--hot and --watch cannot be used together; \"troupe top\" shows the busiest actors continuously")
	case opts.hot:
		q.Hottest = hotRows // list sends q
	case opts.watch:
		return watchActors(ctx, list, streams.Out, opts)
	}
	actors, err := list(ctx)
	if err != nil {
		return err
	}
	if opts.hot {
		return printHot(streams.Out, opts.format, actors)
	}
	if len(actors) == 0 && opts.match != "" {
		_, err := fmt.Fprintf(streams.ErrOut, "No actors match %q.\n", opts.match)
		return err
	}
	if opts.summary {
		hasControlTree := slices.ContainsFunc(actors, func(a *messages.Actor) bool { return a.Path == actorview.ControlTree })
		if !hasControlTree && a.Node == "" && opts.match == "" {
			fmt.Fprintln(streams.ErrOut, `Warning: no node has reported the control tree, which runs on the leader; "troupe members" shows whether there is one.`)
		}
		return printActorSummary(streams.Out, opts, actors)
	}
	return printActors(streams.Out, opts, actors)
}
