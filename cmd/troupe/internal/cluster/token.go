package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// roleSynonyms maps Kubernetes' terms to the values of --role.
var roleSynonyms = map[string]string{"worker": "node", "control-plane": "server"}

// NewToken returns "troupe token".
func NewToken(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{Use: "token", Short: "Create and list join tokens"}
	var role string
	var ttl time.Duration
	create := &cobra.Command{
		Use:   "create --role server|node|witness",
		Short: "Create and print a join token for one node",
		Long: templates.LongDesc(`
			Create a token with which one node can join the cluster. The token is the only line on
			standard output.

			Standard error shows a command for a fresh Debian or Ubuntu host. That command downloads the
			programs from this server, installs their dependencies and the systemd service, and joins.
			It contains the token, so keep it as secret as the token.

			A witness is a server that only votes, so that a cluster of two servers survives the loss of
			one. It runs no pods and serves no ingress. Like every server, it holds the cluster's
			Secrets and the CA's key.`),
		Example: templates.Examples(`
			# A third server
			TOKEN=$(troupe token create --role server)

			# A third vote for two servers
			troupe token create --role witness

			# A worker node that joins within ten minutes
			troupe token create --role node --ttl 10m`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			role = cmp.Or(roleSynonyms[role], role)
			if role != "server" && role != "node" && role != "witness" {
				return fmt.Errorf("--role %q: must be server (control plane), node (worker) or witness (only votes)", role)
			}
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				t, err := c.CreateToken(ctx, role, ttl)
				if err != nil {
					return err
				}
				stop := output.Await(streams.ErrOut, "the agent to restart and accept other nodes")
				members, err := awaitMembers(ctx, c)
				stop()
				if err != nil {
					return err
				}
				printTokenNotes(streams.ErrOut, role, countServers(members), t.GetWarnings())
				printJoinHelp(ctx, a, streams.ErrOut, t.GetToken())
				fmt.Fprintln(streams.Out, t.GetToken())
				return nil
			})
		},
	}
	create.Flags().StringVar(&role, "role", "", "Role of the joining node: server (or control-plane), node (or worker), or witness (only votes)")
	create.Flags().DurationVar(&ttl, "ttl", time.Hour, "How long the join token is valid, such as 10m or 7d")
	var format string
	list := &cobra.Command{
		Use:   "list",
		Short: "List the join tokens that are still valid",
		Args:  cobra.NoArgs,
		RunE: runWithClient(a, func(ctx context.Context, c *sdk.Client, _ []string) error {
			all, err := c.Tokens(ctx)
			if err != nil {
				return err
			}
			if format != "" {
				return output.Messages(streams.Out, format, all)
			}
			rows := [][]string{{"ID", "ROLE", "EXPIRES IN"}}
			for _, t := range all {
				rows = append(rows, []string{t.GetId(), t.GetRole(), duration.HumanDuration(time.Until(t.GetExpires().AsTime()))})
			}
			return output.Table(streams.Out, rows)
		}),
	}
	list.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	cmd.AddCommand(create, list)
	return cmd
}

// printTokenNotes prints what to know before using a token in a cluster with that many servers.
func printTokenNotes(w io.Writer, role string, servers int, warnings []string) {
	for _, warning := range warnings {
		output.ServerWarning(w, warning)
		fmt.Fprintln(w)
	}
	if role == "witness" {
		fmt.Fprint(w, "A witness runs no pods, but it holds the cluster's Secrets and the CA's key: protect it like any server.\n\n")
	}
	switch {
	case servers == 1 && role == "server":
		fmt.Fprint(w, "Two servers do not survive the loss of one: add a third, or a witness (--role witness).\n\n")
	case servers == 1 && role == "witness":
		fmt.Fprint(w, "One server and a witness do not survive the loss of either: add a second server.\n\n")
	case servers%2 == 1 && role == "witness":
		fmt.Fprintf(w, "The cluster has %d voters, and one more does not let it survive more failures.\n\n", servers)
	}
}

const (
	acceptTimeout = time.Minute
	acceptPoll    = 100 * time.Millisecond
)

// awaitMembers returns the members once the cluster accepts other nodes. A single node
// restarts its agent for that after it has created its first token.
func awaitMembers(ctx context.Context, c *sdk.Client) (*messages.MemberList, error) {
	ctx, cancel := context.WithTimeout(ctx, acceptTimeout)
	defer cancel()
	for {
		l, err := c.Members(ctx)
		if err == nil && countServers(l) > 0 {
			return l, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("the token was created, but the cluster does not accept other nodes after %s: see the agent's log", acceptTimeout)
		case <-time.After(acceptPoll):
		}
	}
}
