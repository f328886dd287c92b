package kubectl

import (
	"io"
	"regexp"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/describe"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

// NewDescribe is kubectl's describe without the error about a node's missing Lease. Nodes
// send their heartbeats to the leader and have no Lease objects.
func NewDescribe(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	streams.Out = leaseErrorFilter{streams.Out}
	return describe.NewCmdDescribe("troupe", f, streams)
}

var noLease = regexp.MustCompile(`(?m)^Lease: +Failed to get lease: leases\.coordination\.k8s\.io ".*" not found\n`)

// leaseErrorFilter removes lines that match noLease. kubectl prints each object in a single write.
type leaseErrorFilter struct{ io.Writer }

// Write implements [io.Writer].
func (l leaseErrorFilter) Write(p []byte) (int, error) {
	if _, err := l.Writer.Write(noLease.ReplaceAll(p, nil)); err != nil {
		return 0, err
	}
	return len(p), nil
}
