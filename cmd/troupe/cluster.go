package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// alone says what an agent without a cluster cannot answer.
func alone(err error) error {
	if errors.Is(err, errors.ErrUnsupported) {
		return errors.New("this node is a worker or a single-node cluster: run the command on a server of a multi-node cluster (\"troupe up --cluster NAME --consul ADDRESS\" creates one)")
	}
	return err
}

// with calls f with a client of the agent.
func (a *agent) with(ctx context.Context, f func(context.Context, *sdk.Client) error) error {
	c, err := a.client()
	if err != nil {
		return err
	}
	defer c.Close()
	return alone(f(ctx, c))
}

func newMembers(a *agent, streams genericiooptions.IOStreams) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "members",
		Short: "List the cluster's nodes, their Raft status and the leader",
		Long: templates.LongDesc(`
			List the cluster's nodes with their roles, addresses and status, and mark the leader.

			For servers, JOURNAL is the role in the Raft datastore, LAG is the number of log entries
			that the server has not confirmed, and HEARD is the time since its last contact with the leader.`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.with(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				l, err := c.Members(ctx)
				if err != nil {
					return err
				}
				return printMembers(streams.Out, format, l)
			})
		},
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	return cmd
}

func printMembers(w io.Writer, format string, l *messages.MemberList) error {
	if format != "" {
		return printMessages(w, format, []*messages.MemberList{l})
	}
	rows := [][]string{{"NAME", "ROLES", "ADDRESS", "STATE", "LEADER", "JOURNAL", "LAG", "HEARD", "VERSION"}}
	for _, m := range l.GetMembers() {
		row := []string{m.GetNode(), strings.Join(m.GetRoles(), ","), orNone(m.GetAddress()), m.GetState(), "", orNone(m.GetJournal()), "-", "-", orNone(m.GetVersion())}
		if m.GetNode() == l.GetLeader() {
			row[4] = "*"
		}
		if m.Lag != nil {
			row[6] = strconv.FormatUint(m.GetLag(), 10)
		}
		if m.GetLastContact() != nil {
			row[7] = duration.HumanDuration(m.GetLastContact().AsDuration())
		}
		rows = append(rows, row)
	}
	if err := printTable(w, rows); err != nil {
		return err
	}
	leader := "no leader is known"
	if l.GetLeader() != "" {
		leader = l.GetLeader() + " leads"
	}
	fmt.Fprintf(w, "cluster %s, epoch %d.%d: %s\n", l.GetCluster(), l.GetIncarnation(), l.GetTerm(), leader)
	if servers := servers(l); servers == 2 {
		fmt.Fprintln(w, "Two servers do not survive the loss of one; three do.")
	}
	return nil
}

func servers(l *messages.MemberList) (n int) {
	for _, m := range l.GetMembers() {
		if slices.Contains(m.GetRoles(), "server") {
			n++
		}
	}
	return n
}

func orNone(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

func newToken(a *agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{Use: "token", Short: "Create and list join tokens"}
	var role string
	var ttl time.Duration
	create := &cobra.Command{
		Use:   "create --role server|node",
		Short: "Create and print a join token for one node",
		Example: templates.Examples(`
			# A third server
			TOKEN=$(troupe token create --role server)

			# A worker node that joins within ten minutes
			troupe token create --role node --ttl 10m`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if role != "server" && role != "node" {
				return fmt.Errorf("--role %q: must be server (control plane) or node (worker)", role)
			}
			return a.with(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				t, err := c.CreateToken(ctx, role, ttl)
				if err != nil {
					return err
				}
				fmt.Fprintln(streams.Out, t.GetToken())
				if role == "server" {
					if l, err := c.Members(ctx); err == nil && servers(l) == 1 {
						fmt.Fprintln(streams.ErrOut, "Two servers do not survive the loss of one: add a third.")
					}
				}
				return nil
			})
		},
	}
	create.Flags().StringVar(&role, "role", "", "Role of the joining node: server (control plane) or node (worker)")
	create.Flags().DurationVar(&ttl, "ttl", time.Hour, "How long the join token is valid")
	var format string
	list := &cobra.Command{
		Use:   "list",
		Short: "List the join tokens that are still valid",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.with(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				all, err := c.Tokens(ctx)
				if err != nil {
					return err
				}
				if format != "" {
					return printMessages(streams.Out, format, all)
				}
				rows := [][]string{{"ID", "ROLE", "EXPIRES IN"}}
				for _, t := range all {
					rows = append(rows, []string{t.GetId(), t.GetRole(), duration.HumanDuration(time.Until(t.GetExpires().AsTime()))})
				}
				return printTable(streams.Out, rows)
			})
		},
	}
	list.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	cmd.AddCommand(create, list)
	return cmd
}

func newRecover(a *agent, streams genericiooptions.IOStreams) *cobra.Command {
	var f *agentFlags
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Continue from this server's data after losing quorum or part of the journal",
		Long: templates.LongDesc(`
			Make this server the only one of its cluster, with all the state that is readable on its
			disk. Use it when a majority of the servers is permanently lost, or when a single node
			refuses to start because its journal is damaged. The agent must be stopped.

			Changes that only other servers have, or that follow a damaged log entry, are lost. The
			old files are kept in the journal's directory. Servers that still have the old journal
			are refused until you move their journal directory aside.

			Afterwards, start the agent with "troupe up".`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.locate(socketNamed(cmd, a)); err != nil {
				return err
			}
			if taken, err := f.config.Dirs().Taken(); err != nil || taken {
				return errors.Join(err, fmt.Errorf("an agent is running on %s: stop it first, and make sure that the other servers are permanently lost", f.config.DataDir))
			}
			if err := runOffline(cmd.Context(), f, streams, "--recover"); err != nil {
				return err
			}
			fmt.Fprintln(streams.Out, "this server is the only one of its cluster now: start its agent, then join others")
			return nil
		},
	}
	f = addAgentFlags(cmd.Flags(), "data-dir", "run-dir", "cluster", "consul", "name")
	return cmd
}
