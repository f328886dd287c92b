package upgrade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/api/kubeversion"
)

// confirm moves the cluster to the latest Kubernetes version, and waits until the servers have restarted with it.
func (u *upgrader) confirm(ctx context.Context) error {
	const target = kubeversion.Latest
	nodes, err := u.cluster.nodes(ctx)
	if err != nil {
		return err
	}
	if outdated := namesOf(nodes, func(n node) bool { return n.restarting || !n.supportsLatest }); outdated != "" {
		return fmt.Errorf("cannot confirm Kubernetes %s until these nodes have finished their upgrade: %s; upgrade them, or delete those that are permanently lost", target, outdated)
	}
	if down := namesOf(nodes, func(n node) bool { return n.emulates() && n.unreachable }); down != "" {
		return fmt.Errorf("cannot confirm Kubernetes %s while these servers are down, because the others must restart: %s; start them, or delete those that are permanently lost. An earlier confirmation remains in effect", target, down)
	}
	if u.dryRun {
		fmt.Fprintf(u.out, "all nodes support Kubernetes %s (dry run)\n", target)
		return nil
	}
	if err := u.cluster.requireFeature(ctx, target.Feature()); err != nil {
		return fmt.Errorf("confirm Kubernetes %s: %w", target, err)
	}
	reported := ""
	err = poll(ctx, recoveryTimeout*time.Duration(countServers(nodes)), func() error {
		nodes, err := u.cluster.nodes(ctx)
		if pending := namesOf(nodes, node.emulates); pending != "" {
			if pending != reported {
				u.report(pending, "waiting for a restart")
				reported = pending
			}
			return errors.New("these servers have not restarted: " + pending)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("the cluster is confirmed at Kubernetes %s, but %w. They restart by themselves; see \"troupe why node NAME\"", target, err)
	}
	fmt.Fprintf(u.out, "the cluster serves Kubernetes %s\n", target)
	return nil
}

// suggestConfirmation names the next step if the cluster still emulates an older version.
func (u *upgrader) suggestConfirmation(ctx context.Context) {
	nodes, _ := u.cluster.nodes(ctx) // the upgrade has succeeded even if this fails
	canConfirm := !slices.ContainsFunc(nodes, func(n node) bool { return !n.supportsLatest })
	if i := slices.IndexFunc(nodes, node.emulates); i >= 0 && canConfirm {
		fmt.Fprintf(u.progress, "The cluster still behaves as Kubernetes %s, and can be downgraded. To move it to %s permanently, run \"troupe upgrade --confirm\".\n",
			nodes[i].kubernetes, kubeversion.Latest)
	}
}

// emulates reports whether n is a server that behaves as an older Kubernetes version.
func (n node) emulates() bool { return kubeversion.Precedes(n.kubernetes, kubeversion.Latest) }

func namesOf(nodes []node, selected func(node) bool) string {
	var names []string
	for _, n := range nodes {
		if selected(n) {
			names = append(names, n.name)
		}
	}
	return strings.Join(names, ", ")
}

func countServers(nodes []node) (count int) {
	for _, n := range nodes {
		if n.role != worker {
			count++
		}
	}
	return count
}
