package teardown

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/netproxy/firewall"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/route"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
	"github.com/troupe-sh/troupe/runtime/cni"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// The teardown steps for networking. r.Here means that this process is in the agent's network namespace.

// removeNetwork removes the agent's rules, routes and interfaces. It does nothing in another network
// namespace, where objects of the same names may belong to another agent.
func (r *removal) removeNetwork(ctx context.Context) error {
	if !r.Here {
		return nil
	}
	pods, _ := netip.ParsePrefix(r.Settings.PodCIDR) // an agent without a pod range has added no allow rules
	return errors.Join(
		firewall.New(0).Remove(ctx, pods, r.Settings.PodCIDR6), // 0 selects this process's network namespace
		nft.Remove(),
		route.Remove(),
		wireguard.Remove(r.Dirs.Run),
		sandbox.Teardown(),
	)
}

// detachPods calls the CNI plugins to release what the pods still have. A failure does not stop the
// removal, because the plugin may have been uninstalled.
func (r *removal) detachPods(ctx context.Context) error {
	if !r.Here {
		return nil
	}
	if err := cni.DetachAll(ctx, r.Dirs.Data, slog.New(slog.DiscardHandler)); err != nil && r.Warnings != nil {
		fmt.Fprint(r.Warnings, unreleasedWarning(err, r.level))
	}
	return nil
}

// Limits of the pods that a warning lists with their errors, and in all.
const maxExplainedPods, maxNamedPods = 10, 250

// unreleasedWarning describes the error of [cni.DetachAll].
func unreleasedWarning(err error, extent level) string {
	consequence := `"troupe up" tries again`
	if extent == purge {
		consequence = "nothing tries again after a purge, so release them in the plugins' IPAM (for host-local, in /var/lib/cni/networks)"
	}
	var text strings.Builder
	fmt.Fprintf(&text, "Warning: CNI plugins failed to detach pods, whose addresses may stay allocated; %s:\n", consequence)
	oneLine := strings.NewReplacer("\n", "; ").Replace
	failed, ok := errors.AsType[cni.Unreleased](err)
	if !ok {
		fmt.Fprintf(&text, "  %s\n", oneLine(err.Error()))
	}
	for i, pod := range slices.Sorted(maps.Keys(failed)) {
		switch {
		case i < maxExplainedPods:
			fmt.Fprintf(&text, "  pod %s: %s\n", pod, oneLine(strings.TrimPrefix(failed[pod].Error(), "pod "+pod+": ")))
		case i < maxNamedPods:
			fmt.Fprintf(&text, "  pod %s\n", pod)
		case i == maxNamedPods:
			fmt.Fprintf(&text, "  and %d more\n", len(failed)-i)
		}
	}
	return text.String()
}

// removeMeshInterface removes the WireGuard interface, or the control socket that troupe-wireguard leaves
// behind. The kernel's interface would compete for the node's key with a host that replaces this one.
func (r *removal) removeMeshInterface(context.Context) error {
	if !r.Here {
		return wireguard.RemoveSocket(r.Dirs.Run)
	}
	return wireguard.Disconnect(r.Dirs.Run)
}
