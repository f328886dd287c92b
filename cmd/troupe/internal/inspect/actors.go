// Package inspect implements the troubleshooting commands: why, history, trace, top, actors,
// dashboard, log-level and version.
package inspect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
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
	cmd := &cobra.Command{
		Use:   "actors [PATH]",
		Short: "Show the agent's actors and their status",
		Long: templates.LongDesc(`
			Show the agent's supervision trees. Each row is an actor, with its state, the number of
			messages in its mailbox, its restart count and its last failure.

			PATH selects the actors whose path contains it. A PATH with wildcards must match the whole
			path: * matches one name, and ** matches any number of names.`),
		Example: templates.Examples(`
			# Show the supervision trees on one screen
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
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				opts.match = args[0]
			}
			return showActors(cmd.Context(), a, streams, opts)
		},
	}
	cmd.Flags().StringVarP(&opts.format, "output", "o", "", "Output format: wide, name, json or yaml")
	a.AddNodeFlag(cmd.PersistentFlags())
	cmd.Flags().BoolVarP(&opts.watch, "watch", "w", false, "After listing the actors, watch for changes")
	cmd.Flags().BoolVarP(&opts.allNodes, "all-nodes", "A", false, "Show the actors of all nodes")
	cmd.Flags().BoolVar(&opts.hot, "hot", false, "Show only the actors with the longest mailboxes, the slowest messages, the most restarts and the oldest calls, on all nodes unless --node is set")
	cmd.Flags().BoolVar(&opts.summary, "summary", false, "Count the actors of each supervisor by state, and list only those that have failed or restarted")
	cmd.AddCommand(&cobra.Command{
		Use:   "restart ACTOR",
		Short: "Make an actor fail, so that its supervisor restarts it",
		Long: templates.LongDesc(`
			Make an actor fail, so that its supervisor restarts it. The failure counts against the
			restart limit, which "troupe actors describe" shows. A suspended actor is retried immediately.

			ACTOR is a path from "troupe actors", or any suffix of it that is unique. Use NODE:PATH for
			an actor on another node.`),
		Example: templates.Examples(`
			troupe actors restart scheduler
			troupe actors restart node/pods
			troupe actors restart m2:node/pods`),
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeActors(a),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withActor(cmd.Context(), a, args[0], func(c *sdk.Client, found *messages.Actor) error {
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

			ACTOR is a path from "troupe actors", or any suffix of it that is unique. Use NODE:PATH for
			an actor on another node.`),
		Example: templates.Examples(`
			troupe actors describe registry
			troupe actors describe m2:node/pods/default.web-1`),
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeActors(a),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withActor(cmd.Context(), a, args[0], func(c *sdk.Client, found *messages.Actor) error {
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
	if a.Node == "" && (opts.allNodes || opts.hot) {
		list = func(ctx context.Context) ([]*messages.Actor, error) {
			return connection.FromAllNodes(ctx, c, streams.ErrOut, "its actors", func(c *sdk.Client, _ string) ([]*messages.Actor, error) { return c.FindActors(ctx, q) })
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
		return printActorSummary(streams.Out, opts, actors)
	}
	return printActors(streams.Out, opts, actors)
}

// withActor resolves name, given as [NODE:]PATH-SUFFIX, and calls f with the actor and a
// client for its node.
func withActor(ctx context.Context, a *connection.Agent, name string, f func(*sdk.Client, *messages.Actor) error) error {
	c, err := a.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	if node, path, ok := strings.Cut(name, ":"); ok {
		c = c.On(node)
		name = path
	}
	actors, err := c.Actors(ctx)
	if err != nil {
		return err
	}
	path, err := resolveActor(actors, name)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(actors, func(a *messages.Actor) bool { return a.Path == path })
	if i < 0 {
		return fmt.Errorf("actor %q not found; run \"troupe actors -A\" to list the actors", path)
	}
	return f(c, actors[i])
}

func completeActors(a *connection.Agent) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		actors, err := listActors(cmd.Context(), a)
		if err != nil {
			return nil, cobra.ShellCompDirectiveError
		}
		return completions(actors, prefix), cobra.ShellCompDirectiveNoFileComp
	}
}

func listActors(ctx context.Context, a *connection.Agent) ([]*messages.Actor, error) {
	c, err := a.Client()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.Actors(ctx)
}

// resolveActor expands a unique path suffix to the full path. It returns an unknown name unchanged.
func resolveActor(actors []*messages.Actor, name string) (string, error) {
	var found []string
	for _, a := range actors {
		if a.Path == name {
			return name, nil
		}
		if strings.HasSuffix(a.Path, "/"+name) {
			found = append(found, a.Path)
		}
	}
	switch len(found) {
	case 0:
		return name, nil
	case 1:
		return found[0], nil
	}
	const maxShown = 10
	slices.Sort(found)
	more := ""
	if len(found) > maxShown {
		more = fmt.Sprintf(" and %d more", len(found)-maxShown)
		found = found[:maxShown]
	}
	return "", fmt.Errorf("actor %q is ambiguous: it matches %s%s; specify more of its path", name, strings.Join(found, ", "), more)
}

// completions returns the paths that start with prefix or, if there are none, the shortest unique path
// suffixes that do.
func completions(actors []*messages.Actor, prefix string) (all []string) {
	for _, a := range actors {
		if strings.HasPrefix(a.Path, prefix) {
			all = append(all, a.Path)
		}
	}
	if len(all) > 0 {
		return all
	}
	for _, a := range actors {
		for slash := len(a.Path); slash > 0; {
			slash = strings.LastIndexByte(a.Path[:slash], '/')
			suffix := a.Path[slash+1:]
			if !strings.HasPrefix(suffix, prefix) {
				continue
			}
			if path, err := resolveActor(actors, suffix); err == nil && path == a.Path {
				all = append(all, suffix)
				break
			}
		}
	}
	return all
}
