package main

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// kubectlAnnotation marks a command whose help text is kubectl's.
const kubectlAnnotation = "fromKubectl"

// fromKubectl marks cmd and its current subcommands as kubectl's. Their help gets
// troupe's name, and docs/reference/cli.md lists only their usage lines.
func fromKubectl(cmd *cobra.Command) *cobra.Command {
	cmd.Annotations = with(cmd.Annotations, map[string]string{kubectlAnnotation: "true"})
	for _, c := range cmd.Commands() {
		fromKubectl(c)
	}
	return cmd
}

func isFromKubectl(cmd *cobra.Command) bool { return cmd.Annotations[kubectlAnnotation] != "" }

var renamed = strings.NewReplacer("kubectl ", "troupe ", "completion.d/kubectl", "completion.d/troupe")

// rename puts troupe's name into the help of kubectl's commands. Troupe's own commands
// are left alone: where their help mentions kubectl, it means kubectl.
func rename(cmd *cobra.Command) {
	if isFromKubectl(cmd) {
		for _, text := range []*string{&cmd.Long, &cmd.Example, &cmd.Short} {
			*text = renamed.Replace(*text)
		}
		cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) { f.Usage = renamed.Replace(f.Usage) })
	}
	for _, c := range cmd.Commands() {
		rename(c)
	}
}
