package compose

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// In Docker, a short flag's meaning depends on its side of the subcommand, as in "compose -f x.yaml logs -f".
// Cobra parses both sides together.

const commandPath = "troupe compose"

// ExpandArguments returns the program's arguments with long flags in place of the ambiguous short ones.
func ExpandArguments(root *cobra.Command, args []string) ([]string, error) {
	position := subcommandPosition(root, args)
	if position < 0 {
		return args, nil
	}
	args = slices.Clone(args)
	before, name, after := args[:position], args[position], args[position+1:]
	switch name {
	case "logs":
		expandFlag(before, "-f", "--file")
		expandTail(after)
	case "exec", "run":
		expandFlag(before, "-p", "--project-name")
		if slices.ContainsFunc(before, func(arg string) bool { return arg == "--user" || strings.HasPrefix(arg, "--user=") }) {
			return nil, fmt.Errorf("--user is the container's user here, and must follow %q: select a kubeconfig's user with --context", name)
		}
	}
	return args, nil
}

// subcommandPosition returns the index of the argument that names a subcommand of "troupe compose", or -1.
func subcommandPosition(root *cobra.Command, args []string) int {
	if !slices.Contains(args, "compose") {
		return -1
	}
	for i := range args {
		cmd, _, err := root.Find(args[:i+1])
		if err == nil && cmd.HasParent() && cmd.Parent().CommandPath() == commandPath {
			return i
		}
	}
	return -1
}

func expandFlag(args []string, short, long string) {
	for i, arg := range args {
		if arg == short {
			args[i] = long
		} else if value, found := strings.CutPrefix(arg, short); found {
			args[i] = long + "=" + strings.TrimPrefix(value, "=")
		}
	}
}

// expandTail makes -n with a number mean --tail. With any other value, it remains --namespace.
func expandTail(args []string) {
	for i, arg := range args {
		value, found := strings.CutPrefix(arg, "-n")
		if arg == "-n" && i+1 < len(args) {
			value = args[i+1]
		}
		if _, err := strconv.Atoi(strings.TrimPrefix(value, "=")); found && err == nil {
			expandFlag(args[i:i+1], "-n", "--tail")
		}
	}
}

// releaseShorthand lets a subcommand use the letter of one of its parent's flags, which keeps its long form.
func releaseShorthand(cmd, parent *cobra.Command, name string) {
	flag := *parent.PersistentFlags().Lookup(name)
	flag.Shorthand = ""
	cmd.Flags().AddFlag(&flag)
}
