package kubectl

import (
	"errors"
	"fmt"
	"regexp"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"
	kubeconfig "k8s.io/kubectl/pkg/cmd/config"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// NewConfig is kubectl's config, with subcommands for the agent's configuration file.
func NewConfig(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	streams.ErrOut = replacingWriter{streams.ErrOut, regexp.MustCompile("kubectl "), "troupe "}
	cmd := Upstream(kubeconfig.NewCmdConfig(f, clientcmd.NewDefaultPathOptions(), streams))
	cmd.Short = "Modify kubeconfig files, or validate an agent configuration file"
	for _, c := range cmd.Commands() {
		if c.Name() == "set-context" {
			c.PostRun = func(c *cobra.Command, _ []string) {
				if c.Flags().Changed("current") && c.Flags().Changed("namespace") {
					fmt.Fprintln(streams.ErrOut, "Note: this namespace does not apply when troupe uses the local agent's socket. There, set it with -n or TROUPE_NAMESPACE.")
				}
			}
		}
	}
	cmd.AddCommand(
		&cobra.Command{
			Use:   "check FILE",
			Short: "Validate an agent configuration file and list its errors",
			Args:  cobra.ExactArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error {
				if !connection.CanRunAgent { // the check resolves the file's paths on this host
					return connection.LinuxOnlyError(cmd.CommandPath())
				}
				err := config.Check(args[0])
				var problems config.Problems
				switch {
				case errors.As(err, &problems):
					fmt.Fprintln(streams.Out, problems)
					return cmdutil.ErrExit
				case err != nil:
					return err
				}
				fmt.Fprintf(streams.Out, "%s: OK\n", args[0])
				return nil
			},
		},
		&cobra.Command{
			Use:   "schema",
			Short: "Print the JSON schema of the agent configuration file",
			Args:  cobra.NoArgs,
			RunE: func(*cobra.Command, []string) error {
				_, err := streams.Out.Write(config.Schema())
				return err
			},
		},
	)
	return cmd
}
