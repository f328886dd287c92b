package inspect

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// completionTimeout keeps the shell responsive while a node is down.
const completionTimeout = 2 * time.Second

// completer returns the words that can complete prefix. A failure only shortens the list.
type completer func(ctx context.Context, c *sdk.Client, prefix string) []string

// fromAgent completes a word with what the command's own target reports.
func fromAgent(a *connection.Agent, complete completer) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		directive := cobra.ShellCompDirectiveNoFileComp
		if a.SetScope(cmd) != nil {
			return nil, directive
		}
		c, err := a.Client()
		if err != nil {
			return nil, directive
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()
		words := complete(ctx, c, prefix)
		if len(words) == 1 && strings.HasSuffix(words[0], ":") { // a path follows the node
			directive |= cobra.ShellCompDirectiveNoSpace
		}
		return words, directive
	}
}

// firstArgument is [fromAgent] for a command that takes one argument.
func firstArgument(a *connection.Agent, complete completer) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return fromAgent(a, complete)(cmd, args, prefix)
	}
}

// completeNodeFlag completes the value of --node.
func completeNodeFlag(a *connection.Agent, cmd *cobra.Command) {
	cmdutil.CheckErr(cmd.RegisterFlagCompletionFunc("node", fromAgent(a, nodeNames)))
}

// completeFormats completes the value of --output.
func completeFormats(cmd *cobra.Command, formats ...string) {
	cmdutil.CheckErr(cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp)))
}

func nodeNames(ctx context.Context, c *sdk.Client, prefix string) []string {
	names, _ := listNodeNames(ctx, c)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, prefix) })
}

// localActorNames completes the paths of one node's actors.
func localActorNames(ctx context.Context, c *sdk.Client, prefix string) []string {
	actors, _ := c.FindActors(ctx, &messages.ListActors{Match: prefix})
	return completions(actors, prefix)
}

// actorNames completes the names that [findActor] accepts without --node.
func actorNames(ctx context.Context, c *sdk.Client, prefix string) (names []string) {
	if node, path, ok := strings.Cut(prefix, ":"); ok {
		for _, name := range localActorNames(ctx, c.On(node), path) {
			names = append(names, node+":"+name)
		}
		return names
	}
	q := &messages.ListActors{Match: prefix}
	actors, err := c.FindActors(ctx, q)
	if err != nil {
		return nil
	}
	if nodes := nodeNames(ctx, c, ""); len(nodes) > 1 {
		for _, node := range nodes {
			if strings.HasPrefix(node, prefix) {
				names = append(names, node+":")
			}
		}
	}
	if others, outlined, _ := otherNodesActors(ctx, c, io.Discard, q, actors); !outlined {
		nodesWith := map[string]int{}
		for _, a := range slices.Concat(actors, others) {
			nodesWith[a.Path]++
		}
		actors = append(actors, slices.DeleteFunc(others, func(a *messages.Actor) bool { return nodesWith[a.Path] > 1 })...)
	}
	return append(completions(actors, prefix), names...)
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
			if strings.HasPrefix(suffix, prefix) && slices.Equal(actorsNamed(actors, suffix), []*messages.Actor{a}) {
				all = append(all, suffix)
				break
			}
		}
	}
	return all
}
