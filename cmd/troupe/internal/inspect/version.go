package inspect

import (
	"errors"
	"fmt"
	"runtime"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/build"
)

// NewVersion returns "troupe version".
func NewVersion(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var format string
	var clientOnly bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the client and agent versions",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			type version struct {
				Troupe     string `json:"troupe"`
				Kubernetes string `json:"kubernetes"`
				Go         string `json:"go"`
				Node       string `json:"node,omitempty"`
			}
			out := struct {
				Client version  `json:"client"`
				Agent  *version `json:"agent,omitempty"`
			}{Client: version{Troupe: build.Version(), Kubernetes: build.Kubernetes(), Go: runtime.Version()}}
			queryAgent := func() error {
				c, err := a.Client()
				if err != nil {
					return err
				}
				defer c.Close()
				v, err := c.Version(cmd.Context())
				if err == nil {
					out.Agent = &version{Troupe: v.Troupe, Kubernetes: v.Kubernetes, Go: v.Go, Node: v.Node}
				}
				return err
			}
			var err error
			if !clientOnly {
				err = queryAgent()
			}
			var noAgent connection.NoAgentError
			// A kubeconfig that the user did not select must not hide the client's version.
			if err != nil && !errors.As(err, &noAgent) && !a.Implicit() {
				return err
			}
			if format != "" {
				return output.Value(streams.Out, format, out)
			}
			fmt.Fprintf(streams.Out, "Client: troupe %s, Kubernetes API %s, %s\n", out.Client.Troupe, out.Client.Kubernetes, out.Client.Go)
			if clientOnly {
				return nil
			}
			if out.Agent == nil {
				fmt.Fprintf(streams.Out, "Agent:  none: %v\n", err)
				return nil
			}
			fmt.Fprintf(streams.Out, "Agent:  troupe %s, Kubernetes API %s, %s, node %s\n", out.Agent.Troupe, out.Agent.Kubernetes, out.Agent.Go, out.Agent.Node)
			return nil
		},
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	cmd.Flags().BoolVar(&clientOnly, "client", false, "Print only the client version, without connecting to the agent")
	return cmd
}
