package kubectl

import (
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/get"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// NewGet is kubectl's get with --at, which shows objects as of a past time.
func NewGet(a *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := WithResourceCompletion(f, get.NewCmdGet("troupe", f, streams))
	cmd.Example += templates.Examples(`

		# List the pods of an application as they were last night
		troupe get pods -l app=web --at "yesterday 22:00"`)
	at := ""
	cmd.Flags().StringVar(&at, "at", "", "Show objects as they were at a past time: 2h (ago), 22:00, \"yesterday 22:00\" or \"2026-01-31 22:00\". Ages are relative to now")
	run := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		if at != "" {
			if cmd.Flags().Changed("watch") || cmd.Flags().Changed("watch-only") {
				cmdutil.CheckErr(cmdutil.UsageErrorf(cmd, "--at and --watch cannot be used together"))
			}
			var err error
			a.At, err = ParsePastTime(at, time.Now())
			cmdutil.CheckErr(err)
		}
		cmdutil.CheckErr(ignoreLabelColumns(cmd.Flags()))
		run(cmd, args)
	}
	return cmd
}
