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
		return errors.New("this agent is in no cluster, or is no server of one: \"troupe up --cluster NAME --consul ADDRESS\" begins one, and its servers answer this")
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
		Short: "Show the machines of the cluster, and who leads",
		Long: templates.LongDesc(`
			Show the machines of the cluster: their roles, where their agents listen, how they fare,
			and of servers how far they are with the journal. LAG is how many of its entries are not
			known to be on the server's disk; HEARD is how long ago the leader heard of it.`),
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
	cmd.Flags().StringVarP(&format, "output", "o", "", "json or yaml")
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
	cmd := &cobra.Command{Use: "token", Short: "Make tokens with which machines join the cluster"}
	var role string
	var ttl time.Duration
	create := &cobra.Command{
		Use:   "create --role server|node",
		Short: "Make a token with which one machine can join, and print it",
		Example: templates.Examples(`
			# A third server
			TOKEN=$(troupe token create --role server)

			# A machine that runs pods, within ten minutes
			troupe token create --role node --ttl 10m`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if role != "server" && role != "node" {
				return fmt.Errorf("--role %q: it is server, which keeps the journal, or node", role)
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
	create.Flags().StringVar(&role, "role", "", "What the machine becomes: server or node")
	create.Flags().DurationVar(&ttl, "ttl", time.Hour, "How long the token can be used")
	var format string
	list := &cobra.Command{
		Use:   "list",
		Short: "Show the tokens that can still be used",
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
	list.Flags().StringVarP(&format, "output", "o", "", "json or yaml")
	cmd.AddCommand(create, list)
	return cmd
}

func newCredential(a *agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{Use: "credential", Short: "Make files with which users reach the cluster"}
	var user, file string
	var groups []string
	var ttl time.Duration
	create := &cobra.Command{
		Use:   "create --user NAME --group GROUP FILE",
		Short: "Write a credential to a file: a kubeconfig",
		Long: templates.LongDesc(`
			Write a credential to a file of mode 0600. It is a kubeconfig: "troupe --credential FILE"
			takes it, and so do Kubernetes' own clients. The key is made here and never leaves the file.

			The group system:masters may do everything, others what roles allow them: "troupe create
			clusterrolebinding" binds one. "troupe kubeconfig" is the short way to one for yourself.`),
		Example: templates.Examples(`
			troupe credential create --user ann --group system:masters --ttl 720h ann.kubeconfig
			troupe --credential ann.kubeconfig get pods`),
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			file = args[0]
			return a.with(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				expires, err := createCredential(ctx, c, user, groups, ttl, file)
				if err != nil {
					return err
				}
				fmt.Fprintf(streams.Out, "%s: user %s, until %s\n", file, user, expires.Local().Format(time.RFC1123))
				return nil
			})
		},
	}
	create.Flags().StringVar(&user, "user", "", "The user's name")
	create.Flags().StringSliceVar(&groups, "group", nil, "A group of the user's; may be given again")
	create.Flags().DurationVar(&ttl, "ttl", 0, "How long it is good for (default 24h, at most 8760h)")
	_ = create.MarkFlagRequired("user") // the flag is there
	cmd.AddCommand(create)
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
				return errors.Join(err, fmt.Errorf("an agent runs on %s: stop it first, and be sure that the others are lost for good", f.config.DataDir))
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
