package kubectl

import (
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/clusterinfo"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// NewClusterInfo replaces kubectl's cluster-info, which would print a placeholder URL for
// the agent's socket. The dump subcommand is kubectl's.
func NewClusterInfo(a *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster-info",
		Short: "Print the address of the API server",
		Args:  cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if err := a.Check(); err != nil {
				return err
			}
			fmt.Fprintf(streams.Out, "Kubernetes control plane is running at %s\n", a.Address())
			return nil
		},
	}
	cmd.AddCommand(Upstream(clusterinfo.NewCmdClusterInfoDump(f, streams)))
	return cmd
}
