// Package emulation keeps a server at its cluster's Kubernetes version (see package kubeversion). Kubernetes'
// code cannot change its version while it runs, so the agent selects one when it starts, and restarts after an
// administrator has confirmed a newer one. Worker nodes emulate nothing, like kubelet.
package emulation

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/restarts"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/build"
)

// Select makes the process behave as the newest version that the data directory or the given features require.
// Those are the cluster's features if this agent has just created or joined it, and so has not recorded them yet.
func Select(dirs agentdirs.Dirs, unrecorded []string, log *slog.Logger) error {
	format, err := dirs.Format()
	if err != nil {
		return err
	}
	selected := max(kubeversion.Required(format.Features), kubeversion.Required(unrecorded))
	if selected < kubeversion.Latest {
		log.Warn(`emulating an older Kubernetes version, so that the cluster can be downgraded: once all nodes are upgraded, run "troupe upgrade --confirm"`,
			"emulated", selected.String(), "available", kubeversion.Latest.String())
	}
	if err := kubescheme.Emulate(selected); err != nil {
		return fmt.Errorf("emulate Kubernetes %s: %w", selected, err)
	}
	return nil
}

// Service restarts the agent of a server when the cluster requires a newer version and it is the server's turn.
func Service(node string, dirs agentdirs.Dirs, hub *journal.Hub, exit lifecycle.Exit) lifecycle.Service {
	return lifecycle.Service{Name: "kubernetes-version", Purpose: "restarts the agent when a newer Kubernetes version is confirmed", Run: func(ctx context.Context) error {
		confirmed := func(s *journal.State) bool { return kubeversion.Required(features.Enabled(s)) > kubescheme.Emulated() }
		hasTurn := func(s *journal.State) bool { return restarts.Read(s).HasTurn(restarts.Kubernetes, node) }
		if hub.Until(ctx, confirmed, features.Holder.Resource) != nil || hub.Until(ctx, hasTurn, restarts.Resources...) != nil {
			return nil // the agent is stopping
		}
		required := features.Enabled(hub)
		if err := dirs.Require(build.KubeletVersion(), required...); err != nil {
			return fmt.Errorf("record the Kubernetes version for the next agent: %w", err)
		}
		exit(lifecycle.RestartError(fmt.Sprintf("Kubernetes %s was confirmed; pods keep running", kubeversion.Required(required))))
		return nil
	}}
}
