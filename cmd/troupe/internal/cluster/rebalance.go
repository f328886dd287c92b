package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/rebalance"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

// rebalanceResponseTimeout is how long the leader has to begin a run, and the API to be available again.
const rebalanceResponseTimeout = time.Minute

// NewRebalance returns "troupe rebalance".
func NewRebalance(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var dryRun, cancel bool
	var automatic string
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Move pods to less loaded nodes",
		Long: templates.LongDesc(`
			Move pods to less loaded nodes, for example after a node has rebooted or joined.

			Each move starts a replacement on the new node, waits until it is available, and then evicts
			the original within its PodDisruptionBudget. Only stateless pods of Deployments, ReplicaSets
			and ReplicationControllers move.

			The moves run in the cluster. They continue if you interrupt the command; --cancel stops them.`),
		Example: templates.Examples(`
			# Show the moves, then make them
			troupe rebalance --dry-run
			troupe rebalance

			# Rebalance automatically from now on
			troupe rebalance --automatic=on`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.WithClient(cmd.Context(), func(ctx context.Context, c *sdk.Client) error {
				r := rebalancer{streams, sdk.For[*corev1.ConfigMap](c).Namespace(rebalance.Namespace)}
				switch {
				case cmd.Flags().Changed("automatic"):
					return r.setAutomatic(ctx, automatic)
				case cancel:
					return r.cancel(ctx)
				}
				return r.run(ctx, rebalance.Request{ID: rand.Text(), DryRun: dryRun})
			})
		},
	}
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "Only show which pods would move")
	cmd.Flags().BoolVar(&cancel, "cancel", false, "Stop the current run after its moves in progress")
	cmd.Flags().StringVar(&automatic, "automatic", "", "Turn the cluster's automatic rebalancing on or off")
	cmd.MarkFlagsMutuallyExclusive("dry-run", "cancel", "automatic")
	return cmd
}

// rebalancer is the client side of rebalancing. It writes a request into a ConfigMap. The leader moves
// the pods, and reports its progress in the same ConfigMap.
type rebalancer struct {
	genericiooptions.IOStreams
	configMaps sdk.Objects[*corev1.ConfigMap]
}

// edit changes the rebalancer's ConfigMap, and creates it at its first use.
func (r rebalancer) edit(ctx context.Context, change func(*corev1.ConfigMap) error) error {
	_, err := r.configMaps.Modify(ctx, rebalance.Name, change)
	if !apierrors.IsNotFound(err) {
		return err
	}
	m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: rebalance.Namespace, Name: rebalance.Name}}
	if err := change(m); err != nil {
		return err
	}
	_, err = r.configMaps.Create(ctx, m, metav1.CreateOptions{})
	return err
}

func (r rebalancer) setAutomatic(ctx context.Context, value string) error {
	if value != "on" && value != "off" {
		return fmt.Errorf("--automatic must be on or off, not %q", value)
	}
	if err := r.edit(ctx, func(m *corev1.ConfigMap) error {
		rebalance.Set(m, rebalance.AutomaticKey, value == "on")
		return nil
	}); err != nil {
		return err
	}
	fmt.Fprintf(r.Out, "automatic rebalancing is %s\n", value)
	return nil
}

func (r rebalancer) cancel(ctx context.Context) error {
	if err := r.edit(ctx, func(m *corev1.ConfigMap) error {
		if rebalance.RequestOf(m) == nil {
			return errors.New("no rebalance is in progress; to stop automatic rebalancing, use --automatic=off")
		}
		delete(m.Data, rebalance.RequestKey)
		return nil
	}); err != nil {
		return err
	}
	fmt.Fprintln(r.Out, "rebalance cancelled")
	return nil
}

func (r rebalancer) run(ctx context.Context, request rebalance.Request) error {
	if err := r.edit(ctx, func(m *corev1.ConfigMap) error {
		if other := rebalance.RequestOf(m); other != nil && other.ID != request.ID && !other.DryRun {
			return errors.New(`another rebalance is in progress: wait for it, or stop it with "troupe rebalance --cancel"`)
		}
		rebalance.Set(m, rebalance.RequestKey, request)
		return nil
	}); err != nil {
		return err
	}
	report, err := r.await(ctx, request)
	if err != nil {
		return err
	}
	return r.summarize(report, request)
}

// await prints the moves of a run as they end, and returns its final report.
func (r rebalancer) await(ctx context.Context, request rebalance.Request) (report *rebalance.Report, err error) {
	subject := "the replacements of the moving pods to be available"
	if request.DryRun {
		subject = "the leader to plan the moves"
	}
	defer output.Await(r.ErrOut, "%s", subject)()
	printed := 0
	lastReportAt := time.Now()
	err = wait.PollUntilContextCancel(ctx, 100*time.Millisecond, false, func(ctx context.Context) (bool, error) {
		m, err := r.configMaps.Get(ctx, rebalance.Name, metav1.GetOptions{})
		overdue := time.Since(lastReportAt) > rebalanceResponseTimeout
		if err != nil {
			if overdue || apierrors.IsNotFound(err) {
				return false, err
			}
			return false, nil // the API may be briefly unavailable, so keep polling
		}
		report = rebalance.ReportOf(m)
		if report != nil && report.ID == request.ID {
			lastReportAt = time.Now()
			for ; printed < len(report.Moves); printed++ {
				r.printMove(report.Moves[printed], request)
			}
			if report.Done {
				return true, nil
			}
		} else if overdue {
			return false, errors.New(`the leader has not begun the rebalance, perhaps because its version is older: check "troupe members", and run "troupe rebalance --cancel"`)
		}
		if pending := rebalance.RequestOf(m); pending == nil || pending.ID != request.ID {
			return false, errors.New("the rebalance was cancelled or replaced by another one")
		}
		return false, nil
	})
	return report, err
}

func (r rebalancer) printMove(m rebalance.Move, request rebalance.Request) {
	switch {
	case request.DryRun:
		fmt.Fprintf(r.Out, "pod %s/%s would move from %s to %s\n", m.Namespace, m.Pod, m.From, m.To)
	case m.Error != "":
		fmt.Fprintf(r.ErrOut, "Warning: pod %s/%s was not moved from %s to %s: %s\n", m.Namespace, m.Pod, m.From, m.To, m.Error)
	default:
		fmt.Fprintf(r.Out, "pod %s/%s on %s was replaced by %s on %s\n", m.Namespace, m.Pod, m.From, m.Replacement, m.To)
	}
}

func (r rebalancer) summarize(report *rebalance.Report, request rebalance.Request) error {
	if len(report.Moves) == 0 {
		fmt.Fprintln(r.Out, "no move would even out the load")
	}
	table := printers.GetNewTabWriter(r.Out)
	fmt.Fprintln(table, "\nNODE\tPODS BEFORE\tPODS AFTER\tLOAD BEFORE\tLOAD AFTER")
	for _, n := range report.Nodes {
		fmt.Fprintf(table, "%s\t%d\t%d\t%.0f%%\t%.0f%%\n", n.Name, n.Before.Pods, n.After.Pods, 100*n.Before.Share, 100*n.After.Share)
	}
	if len(report.Pinned) > 0 {
		fmt.Fprintln(table, "\nUNMOVABLE PODS\tREASON")
	}
	for _, reason := range slices.Sorted(maps.Keys(report.Pinned)) {
		fmt.Fprintf(table, "%d\t%s\n", report.Pinned[reason], reason)
	}
	if err := table.Flush(); err != nil {
		return err
	}
	if len(report.Moves) >= rebalance.MaxMoves && !request.DryRun {
		fmt.Fprintf(r.ErrOut, "A run moves at most %d pods: run the command again to continue.\n", rebalance.MaxMoves)
	}
	if slices.ContainsFunc(report.Moves, func(m rebalance.Move) bool { return m.Error != "" }) {
		return errors.New("some pods were not moved, and keep running where they were")
	}
	return nil
}
