package main

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/kubectl"
)

// ignoresArguments lists the commands of kubectl that accept arguments and do not use them. They
// only warn, so that a script for kubectl keeps working.
var ignoresArguments = []string{
	"troupe apply set-last-applied", "troupe auth whoami", "troupe cluster-info dump", "troupe config current-context",
	"troupe config get-clusters", "troupe config get-users", "troupe events", "troupe options",
}

// checkArguments returns an error if args name a subcommand that does not exist. Cobra checks this
// only for the root command: other groups print their help and succeed, or complain about a flag.
func checkArguments(root *cobra.Command, args []string, warnings io.Writer) error {
	root.InitDefaultHelpCmd()
	cmd, rest, _ := root.Find(args) // its only error is an unknown subcommand of root
	words, hasOwnFlag := positionalArguments(cmd, rest)
	forHelp := cmd.Name() == "help"
	if forHelp {
		cmd, words, _ = root.Find(words)
	}
	switch {
	case len(words) == 0, cmd == root && strings.HasPrefix(words[0], cobra.ShellCompRequestCmd):
		return nil
	case !cmd.HasSubCommands():
		if slices.Contains(ignoresArguments, cmd.CommandPath()) {
			fmt.Fprintf(warnings, "Warning: %q takes no arguments, and ignores %q\n", cmd.CommandPath(), strings.Join(words, " "))
		}
		return nil
	case cmd.Commands()[0].Parent() != cmd: // a kuberc alias is a copy of a command, and can add arguments
		return nil
	case !forHelp && cmd.Args != nil && cmd.Args(cmd, words) == nil: // as in "actors PATH"
		return nil
	}
	if err := compose.CheckSupported(cmd, words[0]); err != nil {
		return err
	}
	cmd.SuggestionsMinimumDistance = 2
	var similar []string
	for _, name := range slices.Compact(cmd.SuggestionsFor(words[0])) {
		similar = append(similar, strconv.Quote(name))
	}
	switch {
	case len(similar) > 0:
		return fmt.Errorf("unknown command %q for %q: did you mean %s?", words[0], cmd.CommandPath(), strings.Join(similar, " or "))
	case hasOwnFlag && kubectl.IsUpstream(cmd): // "apply -f a b" has a better error
		return nil
	}
	return fmt.Errorf(`unknown command %q for %q: "%[2]s --help" lists the commands`, words[0], cmd.CommandPath())
}

// positionalArguments returns the arguments up to the first unknown flag, and whether there is a
// flag that applies only to cmd itself. It sets no flag.
func positionalArguments(cmd *cobra.Command, args []string) (words []string, hasOwnFlag bool) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	localFlags := cmd.LocalNonPersistentFlags()
	flags.SetOutput(io.Discard)
	flags.AddFlagSet(cmd.LocalFlags())
	flags.AddFlagSet(cmd.InheritedFlags())
	_ = flags.ParseAll(args, func(f *pflag.Flag, _ string) error { // the command reports invalid flags
		hasOwnFlag = hasOwnFlag || localFlags.Lookup(f.Name) != nil
		return nil
	})
	return flags.Args(), hasOwnFlag
}
