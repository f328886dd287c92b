// Package wireguard implements "troupe wireguard".
package wireguard

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

const (
	pollInterval  = 250 * time.Millisecond
	progressEvery = 10 * time.Second
)

// NewCommand returns "troupe wireguard".
func NewCommand(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{Use: "wireguard", Short: "Encrypt the traffic between nodes, and connect nodes behind NAT"}
	cmd.AddCommand(
		newSet(a, streams, true, &cobra.Command{
			Use: "on", Short: "Connect all nodes with WireGuard",
			Long: templates.LongDesc(`
				Connect all nodes with WireGuard. The nodes first exchange keys and test their paths. Once each
				reaches all others, pod traffic moves to the mesh, and the agents restart in turn.
				Containers keep running.

				All nodes must be up, and UDP port 51820 (--wireguard-port) must be open on the servers.`),
		}),
		newSet(a, streams, false, &cobra.Command{
			Use: "off", Short: "Connect the nodes without WireGuard",
			Long: templates.LongDesc(`
				Stop using WireGuard, or cancel "troupe wireguard on". Pod traffic between nodes is then not
				encrypted. The agents restart in turn, and containers keep running.

				The command refuses if a node would be cut off, such as one behind NAT.`),
		}),
		newStatus(a, streams),
	)
	return cmd
}

func newSet(a *connection.Agent, streams genericiooptions.IOStreams, enabled bool, cmd *cobra.Command) *cobra.Command {
	wait := cmd.Flags().Duration("wait", 2*time.Minute, "Maximum time to wait for all nodes; the change continues afterwards")
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error { return Set(ctx, c, enabled, *wait, streams) })
	}
	return cmd
}

// Set turns the mesh on or off, and waits until all nodes have followed.
func Set(ctx context.Context, c *sdk.Client, enabled bool, wait time.Duration, streams genericiooptions.IOStreams) error {
	goal := troupev1.MeshOff
	if enabled {
		goal = troupev1.MeshOn
	}
	var last *messages.MeshStatus // nil until the request is accepted
	announceWait := sync.OnceFunc(func() { fmt.Fprintln(streams.ErrOut, "waiting for another operation that restarts agents") })
	for deadline, nextReport := time.Now().Add(wait), time.Now().Add(output.QuietWait); ; {
		next, err := requestOrPoll(ctx, c, enabled, last != nil)
		switch {
		case err == nil:
			last = next
		case apierrors.IsTooManyRequests(err) && time.Now().Before(deadline):
			announceWait()
		case last == nil && (!errors.Is(err, sdk.ErrNoAgent) || time.Now().After(deadline)):
			return err // later errors come from the restarts of the agents
		}
		switch {
		case last.GetPhase() == string(goal) && len(last.GetWaiting()) == 0:
			_, err := fmt.Fprintf(streams.Out, "WireGuard is %s\n", strings.ToLower(string(goal)))
			return err
		case time.Now().After(deadline):
			return fmt.Errorf(`after %s, %s. The change continues: "troupe wireguard status" shows the paths`, wait, describe(last))
		case last != nil && time.Now().After(nextReport):
			fmt.Fprintln(streams.ErrOut, describe(last))
			nextReport = time.Now().Add(progressEvery)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}

func requestOrPoll(ctx context.Context, c *sdk.Client, enabled, accepted bool) (*messages.MeshStatus, error) {
	if accepted {
		return c.Mesh(ctx, false)
	}
	return c.SetMesh(ctx, enabled)
}

func describe(s *messages.MeshStatus) string {
	text := "the WireGuard mesh is in the phase " + s.GetPhase()
	if waiting := s.GetWaiting(); len(waiting) > 0 {
		text += ", and waits for " + strings.Join(waiting, ", ")
	}
	return text
}

func newStatus(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "status", Short: "Show the phase of the mesh, and the path between each pair of nodes", Args: cobra.NoArgs,
		Long: templates.LongDesc(`
			Show the phase of the WireGuard mesh, each node's implementation, and the path between each
			pair of nodes. For a path that is down, ENDPOINT lists the addresses that are tried.`),
	}
	format := cmd.Flags().StringP("output", "o", "", "Output format: json or yaml")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
			s, err := c.Mesh(ctx, true)
			if err != nil {
				return err
			}
			if *format != "" {
				return output.Messages(streams.Out, *format, []*messages.MeshStatus{s})
			}
			return printStatus(streams.Out, s)
		})
	}
	return cmd
}
