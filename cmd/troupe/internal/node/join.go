//go:build linux

package node

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
)

// NewJoin returns "troupe join", which is "troupe up --detach --join".
func NewJoin(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	u := &upCommand{IOStreams: streams, agent: a}
	cmd := &cobra.Command{
		Use:   "join TOKEN",
		Short: "Start the agent on this host, and join a cluster",
		Long: templates.LongDesc(`
			Join a cluster with a token from "troupe token create", and wait until the node is Ready.

			The command is short for "troupe up --detach --join TOKEN", and takes the same flags.`),
		Example: templates.Examples(`
			# Join a cluster under another name than the host's
			troupe join TOKEN --name n2`),
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 || strings.TrimSpace(args[0]) == "" {
				return errors.New(`specify one join token, as in "troupe join TOKEN": "troupe token create" on a server prints one`)
			}
			return nil
		},
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := a.RestrictToHost(`"troupe join"`); err != nil {
				return err
			}
			u.join = strings.TrimSpace(args[0])
			return u.execute(cmd)
		},
	}
	const detach = true
	u.addFlags(cmd, detach)
	return cmd
}
