// Package cluster implements the commands that administer a cluster: members, token, credential,
// kubeconfig, ca, snapshot and rebalance.
package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/wireguard"
	"github.com/troupe-sh/troupe/internal/quorum"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// NewMembers returns "troupe members".
func NewMembers(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "members",
		Short: "List the cluster's nodes, their Raft status and the leader",
		Long: templates.LongDesc(`
			List the cluster's nodes with their roles, addresses and status, and mark the leader.

			For servers, JOURNAL is the role in the Raft datastore, LAG is the number of log entries
			that the server has not confirmed, and HEARD is the time since its last contact with the leader.

			If there is no leader, the command names the missing servers and the next step. It then
			also works on a worker node.

			In a cluster with WireGuard, a second table shows the path between each pair of nodes.`),
		Args: cobra.NoArgs,
		RunE: runWithClient(a, func(ctx context.Context, c *sdk.Client, _ []string) error {
			l, err := c.Members(ctx)
			if err != nil {
				return err
			}
			if err := printMembers(streams.Out, format, l); err != nil || format != "" {
				return err
			}
			printNonVoters(ctx, streams.Out, c, l)
			// Query the WireGuard mesh, including the paths between its nodes.
			if mesh, err := c.Mesh(ctx, true); err == nil && len(mesh.GetNodes()) > 1 { // an older agent has no mesh
				fmt.Fprintln(streams.Out)
				return wireguard.PrintPaths(streams.Out, mesh)
			}
			return nil
		}),
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	return cmd
}

func printMembers(w io.Writer, format string, members *messages.MemberList) error {
	if format != "" {
		return output.Messages(w, format, []*messages.MemberList{members})
	}
	rows := [][]string{{"NAME", "ROLES", "ADDRESS", "STATE", "LEADER", "JOURNAL", "LAG", "HEARD", "VERSION"}}
	for _, m := range members.GetMembers() {
		leaderMark := ""
		if m.GetNode() == members.GetLeader() {
			leaderMark = "*"
		}
		lag := "-"
		if m.Lag != nil {
			lag = strconv.FormatUint(m.GetLag(), 10)
		}
		heard := "-"
		if m.GetLastContact() != nil {
			heard = duration.HumanDuration(m.GetLastContact().AsDuration())
		}
		rows = append(rows, []string{m.GetNode(), strings.Join(m.GetRoles(), ","), orDash(m.GetAddress()), m.GetState(), leaderMark, orDash(m.GetJournal()), lag, heard, orDash(m.GetVersion())})
	}
	if err := output.Table(w, rows); err != nil {
		return err
	}
	leader := "no leader is known"
	if members.GetLeader() != "" {
		leader = members.GetLeader() + " leads"
	}
	// The epoch is the incarnation, which a restore or recovery increments, and the Raft term.
	fmt.Fprintf(w, "cluster %s, epoch %d.%d: %s\n", members.GetCluster(), members.GetIncarnation(), members.GetTerm(), leader)
	if members.GetLeader() == "" {
		fmt.Fprintln(w, "Without a leader, workers and servers that do not respond are Unknown. An election needs a majority of the voters.")
		cause, remedy := quorum.VotersOf(members).ExplainNoLeader()
		fmt.Fprintf(w, "There is no leader: %s.\nNext: %s.\n", cause, remedy)
	}
	for _, m := range members.GetMembers() {
		if progress := m.GetCatchingUp(); progress != "" {
			fmt.Fprintf(w, "Server %s is catching up with the leader: %s.\n", m.GetNode(), progress)
		}
	}
	if servers := countServers(members); servers == 2 {
		fmt.Fprintln(w, "Two servers do not survive the loss of one; three do.")
	}
	return nil
}

// printNonVoters explains each server that has given up its vote for a purge.
func printNonVoters(ctx context.Context, w io.Writer, c *sdk.Client, members *messages.MemberList) {
	for _, m := range members.GetMembers() {
		if m.GetJournal() != "follower" {
			continue
		}
		// Version 0 reads the server's own replica, which works without a leader.
		node, err := sdk.For[*corev1.Node](c).Get(ctx, m.GetNode(), metav1.GetOptions{ResourceVersion: "0"})
		if err == nil && node.Annotations[quorum.NonVoterAnnotation] == "true" {
			fmt.Fprintf(w, "Server %s has given up its vote for a purge. If it was purged, run \"troupe delete node %[1]s\". If it stays, run \"troupe annotate node %[1]s %s-\".\n",
				node.Name, quorum.NonVoterAnnotation)
		}
	}
}

func countServers(l *messages.MemberList) (n int) {
	for _, m := range l.GetMembers() {
		if slices.Contains(m.GetRoles(), "server") {
			n++
		}
	}
	return n
}

func orDash(s string) string { return cmp.Or(s, "-") }

// runWithClient returns a RunE function that calls f through [connection.Agent.WithClient].
func runWithClient(a *connection.Agent, f func(context.Context, *sdk.Client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error { return f(ctx, c, args) })
	}
}
