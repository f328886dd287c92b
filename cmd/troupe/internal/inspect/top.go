package inspect

import (
	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/top"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/kubectl"
)

// NewTop is kubectl's top with a live overview and help of its own: Troupe needs no
// metrics-server.
func NewTop(a *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := top.NewCmdTop(f, streams)
	for _, c := range cmd.Commands() {
		kubectl.Upstream(c)
	}
	cmd.Args = cobra.NoArgs
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return runOverview(cmd.Context(), a, streams, namespaceFlag(cmd))
	}
	cmd.Run = nil
	cmd.Short = "Show the CPU and memory usage of nodes and pods"
	cmd.Long = templates.LongDesc(`
		Show the CPU and memory usage of nodes and pods.

		Without a subcommand, top shows a live overview: the nodes, with a forecast of when each runs
		out of memory; the pods that use the most; slow or backlogged actors; and recent warnings.
		Press c or m to sort by CPU or memory, / to filter, and q to quit. If the output is not a
		terminal, the overview is printed once. -n selects the namespace of the pods and warnings. A user who
		cannot list nodes and all events sees only the pods and warnings of one namespace.

		Each agent samples its node and pods every 5 seconds while clients request metrics, and once
		a minute otherwise. CPU is the average between two samples. Memory is the working set at the
		last sample. A pod appears once each of its containers has two samples, which takes up to 15
		seconds after it starts.`)
	return cmd
}
