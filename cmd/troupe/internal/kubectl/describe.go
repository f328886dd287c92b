package kubectl

import (
	"regexp"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/describe"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

// NewDescribe is kubectl's describe without the error about a node's missing Lease. Nodes
// send their heartbeats to the leader and have no Lease objects.
func NewDescribe(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	streams.Out = replacingWriter{streams.Out, noLease, ""} // kubectl prints each object in a single write
	return describe.NewCmdDescribe("troupe", f, streams)
}

var noLease = regexp.MustCompile(`(?m)^Lease: +Failed to get lease: leases\.coordination\.k8s\.io ".*" not found\n`)
