package main

import (
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/clusterinfo"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

// newClusterInfo replaces kubectl's cluster-info, which would print a placeholder URL for
// the agent's socket. The dump subcommand is kubectl's.
func newClusterInfo(a *agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster-info",
		Short: "Print the address of the API server",
		Args:  cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if err := a.answers(); err != nil {
				return err
			}
			address := "unix://" + a.socket
			if r := a.selected.remote; r != nil {
				address = r.address()
			}
			fmt.Fprintf(streams.Out, "Kubernetes control plane is running at %s\n", address)
			return nil
		},
	}
	cmd.AddCommand(fromKubectl(clusterinfo.NewCmdClusterInfoDump(f, streams)))
	return cmd
}
