package inspect

import (
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// NewLogLevel returns "troupe log-level".
func NewLogLevel(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log-level [debug|info|warn|error]",
		Short: "Show or change the log level of a running agent",
		Long: templates.LongDesc(`
			Show or change the log level of a running agent.

			The change lasts until the agent reloads its configuration or restarts. To make it permanent,
			set logLevel in the configuration file.`),
		Example: templates.Examples(`
			# Turn on debug logging on another node
			troupe log-level debug --node m2`),
		Args:      cobra.MaximumNArgs(1),
		ValidArgs: []string{"debug", "info", "warn", "error"},
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			level := "" // an empty level only queries the current one
			if len(args) > 0 {
				level = args[0]
			}
			set, err := c.SetLogLevel(cmd.Context(), level)
			if err != nil {
				return err
			}
			if set.Level == set.Before {
				fmt.Fprintln(streams.Out, set.Level)
			} else {
				fmt.Fprintf(streams.Out, "%s, was %s\n", set.Level, set.Before)
			}
			return nil
		},
	}
	a.AddNodeFlag(cmd.Flags())
	completeNodeFlag(a, cmd)
	return cmd
}
