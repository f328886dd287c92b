package cluster

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/node"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// A CA rotation has two phases. "rotate" distributes a new CA (CAStatus.Next) and then signs with it.
// "finish" stops trusting the old CA (CAStatus.Previous). Each command repeats its request until done.

const (
	caTimeout      = 5 * time.Minute
	caTimeoutUsage = "How long to wait for the nodes; run the command again to continue"
)

// NewCA returns "troupe ca".
func NewCA(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := &cobra.Command{Use: "ca", Short: "Rotate the cluster's CA and service account key"}
	cmd.AddCommand(newCAStatus(a, streams), newCARotate(a, streams), newCAFinish(a, streams), node.NewCARenew(a, streams))
	return cmd
}

func newCAStatus(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster's CA and the progress of a rotation",
		Args:  cobra.NoArgs,
		RunE: runWithClient(a, func(ctx context.Context, c *sdk.Client, _ []string) error {
			s, err := c.CAStatus(ctx)
			if err != nil {
				return err
			}
			if format != "" {
				return output.Messages(streams.Out, format, []*messages.CAStatus{s})
			}
			printCAStatus(streams.Out, s)
			return nil
		}),
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	return cmd
}

func newCARotate(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var restart bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Switch to a new CA and service account key, and keep trusting the old ones",
		Long: templates.LongDesc(`
			Create a new CA and service account key, wait until every node trusts them, and then sign
			with them. Nodes get new certificates and pods get new tokens. No pod restarts.

			Kubeconfigs and tokens from the old CA keep working until you run "troupe ca finish".
			If a rotation is already in progress, this command continues it.`),
		Example: templates.Examples(`
			troupe ca rotate
			troupe kubeconfig --merge    # and new kubeconfigs for all other users
			troupe ca finish`),
		Args: cobra.NoArgs,
		RunE: runWithClient(a, func(ctx context.Context, c *sdk.Client, _ []string) error {
			if _, err := c.RotateCA(ctx, &messages.RotateCA{Start: true, Restart: restart}); err != nil {
				return err
			}
			step := func() (*messages.CAStatus, error) { return c.RotateCA(ctx, &messages.RotateCA{}) }
			return awaitCA(ctx, streams, timeout, step, func(s *messages.CAStatus) bool { return s.GetNext() == "" })
		}),
	}
	cmd.Flags().BoolVar(&restart, "restart", false, "Discard a new CA that does not sign yet and create another; use it if the server that created the key is lost")
	cmd.Flags().DurationVar(&timeout, "timeout", caTimeout, caTimeoutUsage)
	return cmd
}

func newCAFinish(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var request messages.FinishCARotation
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "finish",
		Short: "Stop trusting the old CA and service account key",
		Long: templates.LongDesc(`
			Retire the CA that "troupe ca rotate" has replaced. Its kubeconfigs, its service account
			tokens and all unused join tokens become invalid, and their connections are closed.

			Many programs read their CA bundle only at startup. While pods from before the rotation are
			running, the API server therefore presents pods a certificate from the old CA. Run this
			command again after those pods have been replaced.`),
		Args: cobra.NoArgs,
		RunE: runWithClient(a, func(ctx context.Context, c *sdk.Client, _ []string) error {
			step := func() (*messages.CAStatus, error) { return c.FinishCARotation(ctx, &request) }
			return awaitCA(ctx, streams, timeout, step, func(s *messages.CAStatus) bool { return s.GetPrevious() == "" })
		}),
	}
	cmd.Flags().BoolVar(&request.Force, "force", false, "Do not wait for pods that still have a token of the old key; those tokens stop working")
	cmd.Flags().BoolVar(&request.WithdrawFromPods, "withdraw-from-pods", false, "Stop using the old CA for pods now; programs that read their CA bundle only at startup then need a restart")
	cmd.Flags().DurationVar(&timeout, "timeout", caTimeout, caTimeoutUsage)
	return cmd
}

// awaitCA repeats step until the status is done and every node has applied it, then prints the status.
func awaitCA(ctx context.Context, streams genericiooptions.IOStreams, timeout time.Duration, step func() (*messages.CAStatus, error), done func(*messages.CAStatus) bool) error {
	const quiet = 3 * time.Second // delay before the first progress message
	began := time.Now()
	reported := ""
	const initialDelay = 50 * time.Millisecond
	for pause := initialDelay; ; pause = backoff.Next(pause, initialDelay, time.Second) {
		s, err := step()
		if err != nil {
			return err
		}
		if done(s) && !anyBehind(s) {
			printCAStatus(streams.Out, s)
			return nil
		}
		waited := time.Since(began)
		pending := pendingNodes(s)
		if waited > timeout {
			advice := "start or upgrade these nodes, or delete them if they are permanently lost, then run this command again"
			if !anyBehind(s) {
				advice = "run this command again later, or with --force to invalidate these tokens"
			}
			return fmt.Errorf("timed out after %s waiting for %s: %s", timeout, pending, advice)
		}
		if waited > quiet && pending != reported && pending != "" {
			fmt.Fprintf(streams.ErrOut, "Waiting for %s\n", pending)
			reported = pending
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause):
		}
	}
}

// anyBehind reports whether a node has more left to do than replacing its pods' tokens.
func anyBehind(s *messages.CAStatus) bool {
	for _, n := range s.GetPendingNodes() {
		if n.GetOldTokens() == 0 {
			return true
		}
	}
	return false
}

// pendingNodes formats the nodes that the rotation is waiting for, or returns "".
func pendingNodes(s *messages.CAStatus) string {
	const maxShown = 10
	var names []string
	for i, n := range s.GetPendingNodes() {
		if i == maxShown {
			names = append(names, fmt.Sprintf("%d more", len(s.GetPendingNodes())-maxShown))
			break
		}
		name := "node " + n.GetName()
		if n.GetOldTokens() > 0 {
			name += fmt.Sprintf(" (pod tokens to replace: %d)", n.GetOldTokens())
		}
		names = append(names, name)
	}
	return strings.Join(names, ", ")
}

func printCAStatus(w io.Writer, s *messages.CAStatus) {
	line := func(label, format string, args ...any) {
		fmt.Fprintf(w, "%-17s"+format+"\n", append([]any{label + ":"}, args...)...)
	}
	line("Signing CA", "%s, expires %s", s.GetSigner(), s.GetExpires().AsTime().Format(time.DateOnly))
	next := ""
	switch {
	case s.GetNext() != "":
		line("New CA", "%s, does not sign yet", s.GetNext())
		next = `run "troupe ca rotate" to continue`
	case s.GetPrevious() != "":
		line("Old CA", "%s, still trusted", s.GetPrevious())
		line("Old credentials", `%d (see "troupe credential ls")`, s.GetOldCredentials())
		next = `replace all kubeconfigs, then run "troupe ca finish"`
	case s.GetForPods() != "":
		line("Old CA", "%s, authenticates no client; still signs the API server's certificate for pods", s.GetForPods())
		next = `run "troupe ca finish" again`
		if s.GetOldPods() > 0 {
			line("Old pods", "%d, such as %s", s.GetOldPods(), strings.Join(s.GetExamples(), ", "))
			next += " when these pods have been replaced"
		}
	}
	if pending := pendingNodes(s); pending != "" {
		line("Waiting for", "%s", pending)
	}
	if next != "" {
		line("Next step", "%s", next)
	}
}
